"""The documents of all releases are checked together, because they must not disturb each other."""

import re
import subprocess

import pytest

from chart.rules import RULES, invalid
from support.chart import RELEASES, Refused, render
from support.manifests import Manifests
from support.tools import ROOT

pytestmark = [pytest.mark.usefixtures("helm"), pytest.mark.xdist_group("documents")]

# Values that the chart must refuse, with a part of the expected error message.
REFUSED = {
    "a misspelt name": ({"regionNodes": {}}, "additional properties 'regionNodes' not allowed"),
    "an unknown setting": (
        {"catalog": {"settings": {"lease": 3}}},
        "at '/catalog/settings': additional properties 'lease' not allowed",
    ),
    "an even number of catalog servers": (
        {"catalog": {"replicas": 2}},
        "at '/catalog/replicas': value must be one of 1, 3, 5",
    ),
    "a number as text": (
        {"regionNode": {"replicas": "3"}},
        "at '/regionNode/replicas': got string, want integer",
    ),
    "too few region nodes": ({"regionNode": {"replicas": 2}}, "the grid would wait forever for more nodes"),
    "too few region nodes for a new grid": (
        {"bootstrap": {"nodes": 5}, "regionNode": {"drain": {"enabled": False}}},
        "the grid would wait forever for more nodes",
    ),
    "too few catalog servers for a new grid": (
        {"catalog": {"replicas": 1}, "regionNode": {"drain": {"enabled": False}}},
        "the grid would wait forever for more servers",
    ),
    "an external issuer without its group": (
        {"tls": {"issuer": {"kind": "StepIssuer"}}},
        "set tls.issuer.group",
    ),
    "backups without a place": (
        {"backup": {"enabled": True}},
        "either backup.location or backup.existingClaim",
    ),
    "backups in two places": (
        {"backup": {"enabled": True, "location": "s3://bucket", "existingClaim": "backups"}},
        "either backup.location or backup.existingClaim",
    ),
    "backups in a folder of the pod": ({"backup": {"location": "/backups"}}, "at '/backup/location'"),
    "an export without a place": ({"exports": [{"topic": "a"}]}, "either location or existingClaim"),
    "two exports with one name": (
        {"exports": [{"topic": topic, "location": "s3://bucket"} for topic in ["a.b", "A_b"]]},
        "the export of A_b needs a name",
    ),
    "Connect without the Kafka port": ({"connect": {"enabled": True}}, "set extension.kafka.enabled"),
    "Connect without an image": (
        {"connect": {"enabled": True}, "extension": {"kafka": {"enabled": True}}},
        "set connect.image.repository",
    ),
    "more replicas than nodes": ({"bootstrap": {"replicas": 5}}, "bootstrap.nodes is only 3"),
    "own agents without a version": (
        {"regionNode": {"image": {"repository": "shop/agents"}}},
        "set regionNode.image.tag or regionNode.image.digest",
    ),
    "an ingress without a host": (
        {"extension": {"ingress": {"enabled": True}}},
        "extension.ingress.host is missing",
    ),
    "a certificate for clients without TLS": (
        {"tls": {"clients": False, "clientSecret": "public"}},
        "clients connect without TLS",
    ),
    "a tag that YAML has shortened": ({"image": {"tag": 1.10}}, "at '/image/tag': got number"),
    "a label of the chart": (
        {"commonLabels": {"app.kubernetes.io/name": "shop"}},
        "commonLabels has app.kubernetes.io/name, which the chart sets itself",
    ),
    "a class without a load balancer": (
        {"extension": {"service": {"loadBalancerClass": "example.com/balancer"}}},
        "loadBalancerClass needs extension.service.type: LoadBalancer",
    ),
    "a policy for outside traffic without any": (
        {"extension": {"service": {"externalTrafficPolicy": "Local"}}},
        "externalTrafficPolicy needs extension.service.type",
    ),
    "rules that the jobs can't apply": (
        {"tls": {"mode": "off"}, "accessRules": [{"who": "token:a", "may": "admin"}]},
        "set operatorToken.existingSecret",
    ),
    "a misspelt field of a rule": (
        {"accessRules": [{"who": "token:a", "may": "call", "agents": "a.B/*", "method": ["Get"]}]},
        "additional properties 'method' not allowed",
    ),
    "a restore from two places": (
        {"restore": {"location": "s3://bucket", "existingClaim": "backups"}},
        "either restore.location or restore.existingClaim",
    ),
    "a long name": ({"fullnameOverride": "a" * 41}, "set fullnameOverride to a shorter one"),
}


@pytest.fixture(scope="module")
def documents():
    return [document for release, values in RELEASES.items() for document in render(release, values)]


def test_the_documents_follow_the_schemas_of_the_oldest_and_the_newest_kubernetes(documents):
    assert invalid(documents) == []


@pytest.mark.parametrize("rule", RULES)
def test_the_documents_follow_a_rule(documents, rule):
    assert list(rule(Manifests(documents))) == []


def test_scaling_changes_only_the_numbers_of_replicas():
    scaled = {"catalog": {"replicas": 5}, "regionNode": {"replicas": 7}, "extension": {"replicas": 4}}
    for before, after in zip(render(), render(values=scaled), strict=True):
        for document in (before, after):
            if document["kind"] in {"StatefulSet", "Deployment"}:
                document["spec"].pop("replicas")
        # Each rendering has another token, and the job's purpose depends on the number of nodes.
        assert before == after or before["kind"] in {"Secret", "Job"}


@pytest.mark.parametrize(("values", "expected"), REFUSED.values(), ids=list(REFUSED))
def test_wrong_values_are_refused(values, expected):
    with pytest.raises(Refused, match=re.escape(expected)):
        render(values=values)


def test_the_dockerfile_passes_hadolint():
    subprocess.run(["hadolint", "deploy/Dockerfile"], cwd=ROOT, check=True)
