"""Passes the configurations of the chart to `afdg config show`, with the environment of a pod.

Also checks that values.schema.json allows exactly those settings that the program has and the chart does not
set itself.
"""

import json
import pathlib
import subprocess
import sys
import tempfile

from check import Manifests, role_of
from support.chart import CHART, EVERYTHING, RELEASES, render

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


def main(afdg):
    wrong = []
    accepted = 0
    for release, values in RELEASES.items():
        manifests = Manifests(render(release, values))
        for workload, name, container in manifests.servers():
            role = role_of(workload)
            text = manifests.config_maps[workload["metadata"]["name"]]["data"][f"{role}.toml"]
            with tempfile.TemporaryDirectory() as folder:
                file = pathlib.Path(folder, f"{role}.toml")
                file.write_text(text)
                command = [afdg, "config", "show", "--role", role, "--config", file, "--output", "json"]
                done = subprocess.run(
                    command, env=environment(container), capture_output=True, text=True, check=False
                )
            if done.returncode != 0:
                wrong.append(f"{name}: {done.stderr.strip()}\n{text}")
                continue
            accepted += 1
            if values is EVERYTHING:
                unset = {
                    setting["name"] for setting in json.loads(done.stdout) if setting["from"] == "default"
                }
                # These come from the pod, where the check leaves them empty.
                unset -= {"peer_token_accepted", "plaintext", "zone"}
                # The chart's extensions share the address of their service, so clients see one broker.
                unset -= {"kafka_brokers"}
                if unset:
                    wrong.append(f"{name}: the chart has no value for {sorted(unset)}")
                known = {setting["name"] for setting in json.loads(done.stdout)}
                unknown = settings_in_schema(role) - known
                if unknown:
                    wrong.append(f"{name}: the program has no setting {sorted(unknown)}")
    for text in wrong:
        print(f"WRONG: {text}", file=sys.stderr)
    if wrong:
        sys.exit(1)
    print(f"deploy/helm/afdg: afdg accepts the configurations of {accepted} servers")


if __name__ == "__main__":
    main(sys.argv[1])
