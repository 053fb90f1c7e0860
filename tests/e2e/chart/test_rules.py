"""Adds one defect at a time to the documents of the chart."""

import copy

from chart.rules import RULES, invalid
from support.chart import render
from support.manifests import Manifests, pod_spec


def find(documents, kind, name):
    return next(d for d in documents if d["kind"] == kind and d["metadata"]["name"] == f"afdg-{name}")


def workload(documents, role):
    return find(documents, "Deployment" if role == "extension" else "StatefulSet", role)


def container(documents, role):
    return pod_spec(workload(documents, role))["containers"][0]


def config(documents, role, old, new):
    data = find(documents, "ConfigMap", role)["data"]
    text = data[f"{role}.toml"]
    assert old in text, f"{role}.toml does not contain {old}"
    data[f"{role}.toml"] = text.replace(old, new)


def mount_token(documents):
    pod_spec(workload(documents, "catalog"))["volumes"].append({"name": "token", "projected": {}})
    container(documents, "catalog")["volumeMounts"].append({"name": "token", "mountPath": "/token"})


SPOILED = {
    "a misspelt field": lambda d: container(d, "catalog").update(imagePullpolicy="Always"),
    "a missing role": lambda d: d.remove(workload(d, "catalog")),
    "a name that is used twice": lambda d: d.append(find(d, "Service", "catalog")),
    "a probe at the main port": lambda d: container(d, "catalog")["livenessProbe"]["grpc"].update(port=7100),
    "no readiness probe": lambda d: container(d, "extension").pop("readinessProbe"),
    "no memory limit": lambda d: container(d, "region-node")["resources"]["limits"].pop("memory"),
    "a writable root file system": lambda d: container(d, "catalog")["securityContext"].update(
        readOnlyRootFilesystem=False
    ),
    "an image without version": lambda d: container(d, "catalog").update(image="afdg"),
    "a server with the service account's token": mount_token,
    "a short grace period": lambda d: pod_spec(workload(d, "catalog")).update(
        terminationGracePeriodSeconds=5
    ),
    "service links": lambda d: pod_spec(workload(d, "extension")).pop("enableServiceLinks"),
    "a budget for other pods": lambda d: find(d, "PodDisruptionBudget", "catalog")["spec"]["selector"][
        "matchLabels"
    ].update({"app.kubernetes.io/component": "catalogue"}),
    "no disruption budget": lambda d: d.remove(find(d, "PodDisruptionBudget", "region-node")),
    "unhealthy pods that can't be evicted": lambda d: find(d, "PodDisruptionBudget", "catalog")["spec"].pop(
        "unhealthyPodEvictionPolicy"
    ),
    "a selector that other releases share": lambda d: pod_spec(workload(d, "catalog"))[
        "topologySpreadConstraints"
    ][0]["labelSelector"]["matchLabels"].pop("app.kubernetes.io/component"),
    "a service that selects all pods": lambda d: find(d, "Service", "extension")["spec"]["selector"].pop(
        "app.kubernetes.io/component"
    ),
    "no headless service": lambda d: d.remove(find(d, "Service", "region-node")),
    "a service that hides unready pods": lambda d: find(d, "Service", "catalog")["spec"].pop(
        "publishNotReadyAddresses"
    ),
    "a service with a wrong port": lambda d: find(d, "Service", "extension")["spec"]["ports"][0].update(
        port=80
    ),
    "an undocumented secret": lambda d: container(d, "extension")["env"][1]["valueFrom"][
        "secretKeyRef"
    ].update(name="token"),
    "a volume of a missing secret": lambda d: pod_spec(workload(d, "catalog"))["volumes"][-1][
        "secret"
    ].update(secretName="certificates"),
    "a variable used before it is defined": lambda d: container(d, "region-node")["env"].reverse(),
    "a job that connects to no service": lambda d: pod_spec(find(d, "Job", "region-node-drain"))[
        "containers"
    ][0]["args"].__setitem__(-1, "http://afdg-extension:80"),
    "a configuration with invalid TOML": lambda d: config(d, "extension", "catalog = [", "catalog = "),
    "a configuration with a wrong port": lambda d: config(d, "catalog", "0.0.0.0:7100", "0.0.0.0:7101"),
    "a missing catalog server": lambda d: config(
        d, "region-node", '  "afdg-catalog-1.afdg-catalog:7100",\n', ""
    ),
    "a wrong peer": lambda d: config(d, "catalog", "afdg-catalog-0", "afdg-catalog-4"),
    "data outside the volume": lambda d: config(d, "catalog", '"/var/lib/afdg"', '"/var/afdg"'),
    "a namespace": lambda d: d.append(
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "afdg"}}
    ),
    "a fixed namespace": lambda d: find(d, "Service", "catalog")["metadata"].update(namespace="afdg"),
    "no namespace": lambda d: find(d, "Service", "catalog")["metadata"].pop("namespace"),
    "volumes that are not retained": lambda d: workload(d, "catalog")["spec"].pop(
        "persistentVolumeClaimRetentionPolicy"
    ),
    "unreachable metrics": lambda d: find(d, "NetworkPolicy", "internal")["spec"]["ingress"].pop(),
    "a network policy for other pods": lambda d: find(d, "NetworkPolicy", "internal")["spec"]["podSelector"][
        "matchLabels"
    ].update({"app.kubernetes.io/name": "other"}),
}


def test_each_defect_is_detected_and_each_rule_detects_one(helm):
    sound = render()
    unused = set(RULES)
    for name, spoil in SPOILED.items():
        documents = copy.deepcopy(sound)
        spoil(documents)
        violated = {rule for rule in RULES if list(rule(Manifests(documents)))}
        assert violated or invalid(documents), f"nothing detects {name}"
        unused -= violated
    assert not unused, "no defect violates these rules"
