"""The chart's values for deployed code, rendered without a cluster."""

import pytest

from support.chart import APPS, Refused, render
from support.manifests import pod_spec

pytestmark = pytest.mark.usefixtures("helm")

[KEY] = APPS["regionNode"]["apps"]["keys"]
NODES, CHECK = ("StatefulSet", "afdg-region-node"), ("Job", "afdg-app-check")


def objects(**apps):
    region_node = APPS["regionNode"] | {"apps": APPS["regionNode"]["apps"] | apps}
    rendered = render(values={"regionNode": region_node, "tls": {"mode": "secrets"}})
    return {(document["kind"], document["metadata"]["name"]): document for document in rendered}


def test_nodes_get_the_keys_the_secrets_and_the_memory():
    found = objects(memoryMib=1000, existingSecret="mine")
    pod = pod_spec(found[NODES])
    [node] = pod["containers"]
    variables = {variable["name"]: variable.get("value") for variable in node["env"]}
    mounts = {mount["mountPath"]: mount["name"] for mount in node["volumeMounts"]}
    volumes = {volume["name"]: volume for volume in pod["volumes"]}
    folder, _, file = variables["AFDG_DEPLOY_KEYS"].rpartition("/")
    assert found["ConfigMap", volumes[mounts[folder]]["configMap"]["name"]]["data"][file] == f"{KEY}\n"
    assert volumes[mounts[variables["AFDG_APP_SECRETS"]]]["secret"]["secretName"] == "mine"
    assert (variables["AFDG_APP_MEMORY_MIB"], node["resources"]["limits"]["memory"]) == ("1000", "5096Mi")
    assert "emptyDir" in volumes[mounts[variables["HOME"]]]


def test_another_key_replaces_no_pod():
    assert objects(keys=[KEY, KEY.replace("shop", "bank")])[NODES] == objects()[NODES]


def test_an_upgrade_checks_the_new_image_unless_that_is_off():
    [check] = pod_spec(objects()[CHECK])["containers"]
    assert (check["image"], check["command"] + check["args"][:2]) == ("afdg-apps:1", ["afdg", "app", "check"])
    assert CHECK not in objects(checkImage=False)


def test_without_keys_deployments_are_off():
    found = objects(keys=[], memoryMib=1000)
    assert CHECK not in found and "AFDG_DEPLOY_KEYS" not in str(found) and "app-secrets" not in str(found)


@pytest.mark.parametrize("line", ["-----BEGIN PRIVATE KEY-----", KEY.rpartition(" ")[2], KEY[:-2]])
def test_a_line_that_nodes_would_refuse_is_refused(line):
    with pytest.raises(Refused, match="keys"):
        objects(keys=[line])
