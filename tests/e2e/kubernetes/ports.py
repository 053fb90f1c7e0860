"""Stock clients of the extensions' optional ports: kcat in a pod, and curl through a forwarded port."""

import base64
import json

from . import documents, images
from .grid import CLIENT_TLS, HelmRelease

ENABLED = {"extension": {"console": {"enabled": True}, "kafka": {"enabled": True, "createTopics": True}}}
TOPIC = "orders"


def produce(grid: HelmRelease, records: list[str]) -> None:
    _kcat(grid, "-P", "-X", "enable.idempotence=true", stdin="".join(f"{record}\n" for record in records))


def consume(grid: HelmRelease) -> list[str]:
    """Returns all records of the topic, sorted."""
    return sorted(_kcat(grid, "-C", "-e", "-q").splitlines())


def check_console(grid: HelmRelease) -> None:
    """Follows the docs to the console's page, and asks for the nodes as the page does."""
    grid.cluster.shell(documents.code(documents.CHART_README, "> ca.crt"))
    curl = ["curl", "--silent", "--show-error", "--fail-with-body", "--cacert", "ca.crt"]
    with grid.port_forward(documents.code("docs/operate/tools.md", "port-forward")):
        page = grid.cluster.run(*curl, "https://localhost:7480")
        url = "https://localhost:7480/api/afdg.admin.v1.Cluster/ListNodes"
        assert grid.cluster.attempt(*curl, "--json", "{}", url).returncode != 0
        response = json.loads(grid.cluster.run(*curl, *_certificate(grid), "--json", "{}", url))
    assert "<title>AFDG" in page
    assert "afdg-region-node-0" in {node["name"] for node in response["nodes"]}


def _certificate(grid: HelmRelease) -> list[str]:
    """Saves the certificate of the chart's client, and returns the options with which curl presents it."""
    data = grid.get("secret", "afdg-tls-client")["data"]
    file = grid.cluster.folder / "client.pem"
    file.write_bytes(b"\n".join(base64.b64decode(data[name]) for name in ["tls.crt", "tls.key"]))
    return ["--cert", str(file)]


def _kcat(grid: HelmRelease, *arguments: str, stdin: str = "") -> str:
    grid.cluster.load_image(images.write_kcat)
    grid.start_client("kcat", images.KCAT)
    broker = ["-b", "afdg-extension:9092", "-m", "60", "-t", TOPIC]
    tls = ["-X", "security.protocol=SSL", "-X", f"ssl.ca.location={CLIENT_TLS}/ca.crt"]
    tls += ["-X", f"ssl.certificate.location={CLIENT_TLS}/tls.crt"]
    tls += ["-X", f"ssl.key.location={CLIENT_TLS}/tls.key"]
    # This version of librdkafka does not check the name by default.
    tls += ["-X", "ssl.endpoint.identification.algorithm=https"]
    return grid.kubectl("exec", "--stdin", "kcat", "--", "kcat", *broker, *tls, *arguments, stdin=stdin)
