"""Passes the configurations of the chart to `afdg config show`, with the environment of a pod.

Also checks that values.schema.json allows exactly those settings that the program has and the chart does not
set itself.
"""

import json
import subprocess

import pytest

from support.chart import CHART, EVERYTHING, RELEASES, render
from support.manifests import Manifests, pod_spec, role_of

# Values of the fields that a pod's variables refer to.
FIELDS = {
    "metadata.labels['controller-revision-hash']": "afdg-region-node-5d8f",
    "metadata.name": "afdg-server-0",
    "metadata.labels['apps.kubernetes.io/pod-index']": "0",
    "metadata.labels['topology.kubernetes.io/zone']": "",
}
VALUES_OF_ROLES = {"catalog": "catalog", "region-node": "regionNode", "extension": "extension"}


def environment(container):
    """Returns the variables that Kubernetes would set in the container."""
    variables = {}
    for variable in container["env"]:
        source = variable.get("valueFrom", {})
        if "fieldRef" in source:
            value = FIELDS[source["fieldRef"]["fieldPath"]]
        elif "secretKeyRef" in source:
            if source["secretKeyRef"].get("optional"):
                continue
            value = "only-for-this-check"
        else:
            value = variable["value"]
            for name, known in variables.items():
                value = value.replace(f"$({name})", known)
        variables[variable["name"]] = value
    return variables


def settings_in_schema(role):
    """Returns the names of the settings that the values may contain."""
    schema = json.loads((CHART / "values.schema.json").read_text())
    settings = schema["properties"][VALUES_OF_ROLES[role]]["properties"]["settings"]["properties"]
    names = set()
    for name, given in settings.items():
        if "$ref" in given:
            given = schema["$defs"][given["$ref"].rpartition("/")[2]]
        names |= {f"{name}.{inner}" for inner in given["properties"]} if "properties" in given else {name}
    return names


@pytest.mark.parametrize("release", RELEASES)
def test_afdg_accepts_the_configurations_of_the_chart(afdg, helm, scratch, release):
    manifests = Manifests(render(release, RELEASES[release]))
    servers = list(manifests.servers())
    assert {role_of(workload) for workload, _, _ in servers} >= VALUES_OF_ROLES.keys()
    for workload, _, container in servers:
        settings = show(afdg, scratch, manifests, workload, container)
        if RELEASES[release] is EVERYTHING:
            check_settings(role_of(workload), settings)


def limited(memory):
    return {"resources": {"limits": {"memory": memory}}}


@pytest.mark.parametrize(
    ("values", "memory_bytes", "variable"),
    [
        ({}, 2**30, True),
        (limited("2.5Gi"), 5 * 2**29, True),
        (limited("3G"), 3 * 10**9, True),
        (limited(2**32), 2**32, True),
        (limited("256Mi"), 2**29, True),
        ({"podTemplate": {"spec": {"containers": [{"name": "extension"} | limited("2Gi")]}}}, 2**31, True),
        ({"podTemplate": {"spec": {"containers": [{"name": "proxy"} | limited("2Gi")]}}}, 2**30, True),
        (limited("4Gi") | {"settings": {"memory_bytes": 2**31}}, 2**31, False),
        (limited(None), 2**30, False),
        (limited("2147483648000m"), 2**30, False),
        ({"resources": None}, 2**30, False),
    ],
)
def test_the_memory_of_an_extension_follows_its_limit(afdg, helm, scratch, values, memory_bytes, variable):
    manifests = Manifests(render(values={"tls": {"mode": "secrets"}, "extension": values}))
    [workload] = manifests.of_kind("Deployment")
    container = pod_spec(workload)["containers"][0]
    settings = show(afdg, scratch, manifests, workload, container)
    [setting] = [setting for setting in settings if setting["name"] == "memory_bytes"]
    assert int(setting["value"]) == memory_bytes
    assert ("AFDG_MEMORY_BYTES" in environment(container)) == variable
    # The image of an earlier program would refuse the key.
    assert ("memory_bytes" in (scratch / "extension.toml").read_text()) == ("settings" in values)


def show(afdg, scratch, manifests, workload, container):
    """Returns the settings that the program has in the container."""
    role = role_of(workload)
    text = manifests.config_maps[workload["metadata"]["name"]]["data"][f"{role}.toml"]
    file = scratch / f"{role}.toml"
    file.write_text(text)
    command = [afdg, "config", "show", "--role", role, "--config", file, "--output", "json"]
    done = subprocess.run(command, env=environment(container), capture_output=True, text=True)
    assert done.returncode == 0, f"{workload['metadata']['name']}: {done.stderr.strip()}\n{text}"
    return json.loads(done.stdout)


def check_settings(role, settings):
    unset = {setting["name"] for setting in settings if setting["from"] == "default"}
    # These come from the pod, where the test leaves them empty.
    unset -= {"peer_token_accepted", "plaintext", "zone"}
    # The chart's extensions share the address of their service, so clients see one broker.
    unset -= {"kafka_brokers"}
    assert not unset, f"the chart has no value for these settings of the {role}"
    unknown = settings_in_schema(role) - {setting["name"] for setting in settings}
    assert not unknown, f"the {role} does not have these settings"
