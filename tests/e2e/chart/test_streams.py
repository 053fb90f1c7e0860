"""The chart's Connect workers and exports, rendered without a cluster."""

import base64
import json
import re
import subprocess

import pytest

from chart.connect import documents
from support.basic_auth import EXTENSION
from support.chart import EVERYTHING, OPEN, WITHOUT_TLS, Refused
from support.manifests import pod_spec
from support.tools import ROOT

pytestmark = pytest.mark.usefixtures("helm")

CLIENTS = ["", "producer.", "consumer.", "admin."]


def parse(text):
    return dict(line.split("=", 1) for line in text.splitlines() if line and not line.startswith("#"))


def properties_of(found):
    return parse(found["ConfigMap", "afdg-connect"]["data"]["worker.properties"])


def test_the_workers_have_the_shipped_properties():
    shipped = parse((ROOT / "deploy/connect/worker.properties").read_text())
    assert properties_of(documents(**WITHOUT_TLS)) == shipped | {
        "bootstrap.servers": "afdg-extension.grid.svc:9092",
        "listeners": "http://:8083",
        "rest.advertised.host.name": "${env:WORKER_HOST}",
        "plugin.path": "/kafka/connect",
        "rest.extension.classes": EXTENSION,
    } | {f"{client}security.protocol": "PLAINTEXT" for client in CLIENTS}


def test_properties_can_be_changed_and_removed():
    changes = {"producer.buffer.memory": 67_108_864, "producer.enable.idempotence": False, "a": "\\d\nb"}
    connect = {"properties": changes | {"plugin.path": ""}, "clientProperties": {"ssl.keystore.key": ""}}
    properties = properties_of(documents(connect))
    assert [properties[name] for name in changes] == ["67108864", "false", r"\\d\nb"]
    assert not [name for name in properties if name.endswith(("plugin.path", "ssl.keystore.key"))]


@pytest.mark.parametrize(
    ("uses_tls", "token", "protocol"),
    [(True, "", "SSL"), (True, "token", "SASL_SSL"), (False, "token", "SASL_PLAINTEXT")],
)
def test_all_clients_of_a_worker_have_its_identity(uses_tls, token, protocol):
    found = documents({"tokenSecret": token}, tls={"mode": "secrets", "clients": uses_tls}, **OPEN)
    properties = properties_of(found)
    for client in CLIENTS:
        assert properties[f"{client}security.protocol"] == protocol
        assert (f"{client}sasl.jaas.config" in properties) == bool(token)
        assert (f"{client}ssl.keystore.key" in properties) != bool(token)
    [worker] = pod_spec(found["Deployment", "afdg-connect"])["containers"]
    used = set(re.findall(r"\$\{env:(\w+)}", " ".join(properties.values())))
    assert used | {"REST_TOKEN"} == {
        variable["name"] for variable in worker["env"] if "valueFrom" in variable
    }


def test_the_key_of_the_workers_is_in_the_format_that_java_reads():
    data = documents(tls={"mode": "generated"})["Secret", "afdg-tls-connect"]["data"]
    key, certificate = (base64.b64decode(data[name]) for name in ["tls.key", "tls.crt"])

    def openssl(text, *arguments):
        return subprocess.run(["openssl", *arguments], input=text, capture_output=True, check=True).stdout

    assert openssl(key, "pkcs8", "-topk8", "-nocrypt") == key
    assert openssl(key, "pkey", "-pubout") == openssl(certificate, "x509", "-noout", "-pubkey")
    issued = documents(tls=EVERYTHING["tls"])["Certificate", "afdg-tls-connect"]["spec"]
    assert (issued["commonName"], issued["privateKey"]["encoding"]) == ("afdg-connect", "PKCS8")


def test_only_workers_and_named_clients_reach_rest():
    clients = EVERYTHING["connect"]["clients"]
    extension = {"kafka": {"enabled": True}, "service": {"type": "LoadBalancer"}}
    found = documents({"clients": clients}, extension=extension)
    policy = found["NetworkPolicy", "afdg-connect"]["spec"]
    assert policy["ingress"] == [
        {"from": [{"podSelector": policy["podSelector"]}, *clients], "ports": [{"port": "rest"}]}
    ]
    assert "type" not in found["Service", "afdg-connect"]["spec"]


def test_the_token_for_rest_is_only_in_its_secret():
    def secret_of(found):
        [worker] = pod_spec(found["Deployment", "afdg-connect"])["containers"]
        [variable] = [variable for variable in worker["env"] if variable["name"] == "REST_TOKEN"]
        assert worker["startupProbe"]["exec"] == worker["livenessProbe"]["exec"]
        assert worker["startupProbe"]["exec"] == worker["readinessProbe"]["exec"]
        return variable["valueFrom"]["secretKeyRef"]["name"]

    found = documents()
    encoded = found.pop(("Secret", secret_of(found)))["data"]["token"]
    others = json.dumps(list(found.values()))
    assert encoded not in others and base64.b64decode(encoded).decode() not in others
    found = documents({"restToken": {"existingSecret": "own"}})
    assert secret_of(found) == "own" and ("Secret", "afdg-connect-rest-token") not in found


@pytest.mark.parametrize(("own", "added"), [("", ""), ("a.B", ",a.B"), (f"a.B, {EXTENSION}", ",a.B")])
def test_other_extensions_of_rest_keep_the_authentication(own, added):
    properties = properties_of(documents({"properties": {"rest.extension.classes": own}}))
    assert properties["rest.extension.classes"] == EXTENSION + added


def test_workers_must_sign_their_requests():
    documents({"properties": {"connect.protocol": "sessioned"}})
    with pytest.raises(Refused, match="remove connect.protocol"):
        documents({"properties": {"connect.protocol": "compatible"}})


def test_each_export_has_a_pod_that_follows_its_topic():
    found = documents(exports=EVERYTHING["exports"])
    bucket, volume = (found["Deployment", f"afdg-export-{name}"] for name in ["shop-orders-1", "local"])
    [container] = pod_spec(bucket)["containers"]
    assert " ".join(container["args"]) == (
        "topic export --follow --endpoint https://afdg-extension:7400 --to s3://bucket/archive "
        "--write-within 10s --skip-deleted -- shop.Orders_1"
    )
    assert container["envFrom"] == [{"secretRef": {"name": "bucket"}}]
    [container] = pod_spec(volume)["containers"]
    mounts = {mount["name"]: mount["mountPath"] for mount in container["volumeMounts"]}
    assert container["args"][-3].startswith(mounts["exports"] + "/") and "tls" in mounts
    assert volume["spec"]["strategy"] == {"type": "Recreate"}
    assert pod_spec(volume)["restartPolicy"] == "Always"
