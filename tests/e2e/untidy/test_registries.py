"""The connection to a schema registry."""

import json
import os
import ssl
import subprocess
import time

import pytest

from untidy.grid import create_grid
from untidy.registry import PASSWORD, Registry
from untidy.topics import create, produce, rows, wait_for_delivery

ORDERS, TOPIC = "untidy.v1.Orders", "framed"
TRUSTED_SECONDS = 10
TEXTS = {"status": b"DONE", "at": b"2027-01-31T09:00:00Z", "price": b"1"}
# In Avro with the schema 1: the numbers 1 and 2, and the texts.
VALUE = b"\0\0\0\0\x01\x02\x04" + b"".join(bytes([2 * len(text)]) + text for text in TEXTS.values())


def numbers(*names):
    fields = [{"name": name, "type": "long"} for name in names]
    fields += [{"name": name, "type": "string"} for name in TEXTS]
    return {"schema": json.dumps({"type": "record", "name": "Order", "fields": fields})}


def self_signed(folder):
    certificate, key = folder / "registry.crt", folder / "registry.key"
    extensions = ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"]
    request = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=registry"]
    subprocess.run(
        [*request, *extensions, "-keyout", key, "-out", certificate], check=True, capture_output=True
    )
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    return certificate, context


@pytest.mark.usefixtures("duckdb")
@pytest.mark.release
def test_nodes_follow_a_replaced_registry_over_https(afdg, python_sdk, scratch, monkeypatch):
    def delivered_cents():
        produce(grid, TOPIC, [("ann", VALUE)])
        wait_for_delivery(grid, ORDERS, TOPIC)
        return rows(grid, f'select orders[-1].total_cents, len(orders) from agents."{ORDERS}"')

    certificate, context = self_signed(scratch)
    with Registry().running(context) as registry:
        monkeypatch.setenv("AFDG_PYTHON", str(python_sdk))
        monkeypatch.setenv("AFDG_SCHEMA_REGISTRY", registry.url)
        monkeypatch.setenv("SSL_CERT_FILE", str(certificate))
        with create_grid(afdg) as grid:
            create(grid, name=TOPIC)
            registry.schemas = [numbers("total_cents", "other")]
            assert delivered_cents() == [(1, 1)]
            registry.schemas = [numbers("other", "total_cents")]
            time.sleep(TRUSTED_SECONDS)
            assert delivered_cents() == [(2, 2)]
            assert rows(grid, f"select sum(total_cents) from topics.{TOPIC}") == [(4,)]
            registry.is_down = True
            time.sleep(TRUSTED_SECONDS)
            assert delivered_cents() == [(2, 3)]
            monkeypatch.delenv("SSL_CERT_FILE")
            grid.fails("topic", "read", TOPIC, saying="certificate")
            grid.check_logs()


@pytest.mark.parametrize("command", [["dev"], ["topic", "read", TOPIC, "--endpoint=http://127.0.0.1:1"]])
def test_the_error_for_a_wrong_url_hides_its_password(afdg, command):
    variables = os.environ | {"AFDG_SCHEMA_REGISTRY": f"htp://ann:{PASSWORD}@127.0.0.1:1"}
    done = subprocess.run([afdg, *command], env=variables, capture_output=True, text=True, timeout=60)
    assert done.returncode == 2 and "must be a URL" in done.stderr, done.stderr
    assert PASSWORD not in done.stdout + done.stderr
