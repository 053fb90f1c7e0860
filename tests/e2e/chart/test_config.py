"""Passes the configurations of the chart to `afdg config show`, with the environment of a pod.

Also checks that values.schema.json allows exactly those settings that the program has and the chart does not
set itself.
"""

import json
import subprocess

import pytest

from support.chart import CHART, EVERYTHING, RELEASES, render
from support.manifests import Manifests, role_of

# Values of the fields that a pod's variables refer to.
FIELDS = {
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
    for workload, name, container in servers:
        role = role_of(workload)
        text = manifests.config_maps[workload["metadata"]["name"]]["data"][f"{role}.toml"]
        file = scratch / f"{role}.toml"
        file.write_text(text)
        command = [afdg, "config", "show", "--role", role, "--config", file, "--output", "json"]
        done = subprocess.run(command, env=environment(container), capture_output=True, text=True)
        assert done.returncode == 0, f"{name}: {done.stderr.strip()}\n{text}"
        if RELEASES[release] is EVERYTHING:
            check_settings(role, json.loads(done.stdout))


def check_settings(role, settings):
    unset = {setting["name"] for setting in settings if setting["from"] == "default"}
    # These come from the pod, where the test leaves them empty.
    unset -= {"peer_token_accepted", "plaintext", "zone"}
    # The chart's extensions share the address of their service, so clients see one broker.
    unset -= {"kafka_brokers"}
    assert not unset, f"the chart has no value for these settings of the {role}"
    unknown = settings_in_schema(role) - {setting["name"] for setting in settings}
    assert not unknown, f"the {role} does not have these settings"
