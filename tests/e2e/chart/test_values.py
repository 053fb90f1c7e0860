"""What the chart's values change in its documents, rendered without a cluster as Argo CD does."""

import json
import tomllib

import pytest

from support.chart import BEHIND_A_PROXY, EVERYTHING, OPEN, Refused, render
from support.manifests import Manifests, pod_spec, pod_template

pytestmark = pytest.mark.usefixtures("helm")

BACKUPS = {"enabled": True, "location": "s3://bucket/grid"}


def of_kind(values, *kinds):
    # Generating certificates takes most of Helm's time.
    documents = Manifests(render(values={"tls": {"mode": "secrets"}} | values)).of_kind(*kinds)
    return {document["metadata"]["name"]: document for document in documents}


def commands(values):
    """Returns the pod templates of all hooks, tests and backups."""
    documents = of_kind({"backup": BACKUPS} | values, "Job", "Pod", "CronJob")
    assert len(documents) == 7
    return [pod_template(document) for document in documents.values()]


def test_with_ipv6_every_port_listens_on_it():
    ports = {"console": {"enabled": True}, "kafka": {"enabled": True}}
    maps = of_kind({"ipv6": True, "extension": ports}, "ConfigMap").values()
    configs = [tomllib.loads(text) for config_map in maps for text in config_map["data"].values()]
    addresses = [value for config in configs for name, value in config.items() if name.endswith("listen")]
    assert [address.rpartition(":")[0] for address in addresses] == ["[::]"] * 8


def test_commands_run_where_extensions_may_run_but_without_their_sidecars():
    placement = {"nodeSelector": {"pool": "grid"}, "tolerations": [{"key": "grid", "operator": "Exists"}]}
    others = {"containers": [{"name": "proxy"}], "securityContext": {"runAsUser": None}}
    template = {"metadata": {"labels": {"sidecar": "yes"}}, "spec": placement | others}
    for pod in commands({"extension": {"podTemplate": template}}):
        assert placement.items() <= pod["spec"].items()
        assert "runAsUser" not in pod["spec"]["securityContext"]
        assert len(pod["spec"]["containers"]) == 1 and "sidecar" not in pod["metadata"]["labels"]


def test_the_template_of_jobs_changes_every_command():
    variable = {"name": "AFDG_ACTOR", "value": "helm"}
    template = {
        "metadata": {"labels": {"team": "grid"}, "annotations": {"sidecar": "no"}},
        "spec": {"nodeSelector": None, "containers": [{"name": "afdg", "env": [variable]}]},
    }
    inherited = {"spec": {"nodeSelector": {"pool": "grid"}}}
    for pod in commands({"jobs": {"podTemplate": template}, "extension": {"podTemplate": inherited}}):
        assert (
            pod["metadata"]["labels"]["team"] == "grid" and pod["metadata"]["annotations"]["sidecar"] == "no"
        )
        assert "nodeSelector" not in pod["spec"]
        for container in pod["spec"].get("initContainers", []) + pod["spec"]["containers"]:
            assert variable in container["env"]


def test_certificates_name_an_external_issuer():
    certificates = of_kind({"tls": EVERYTHING["tls"]}, "Certificate").values()
    assert [certificate["spec"]["issuerRef"] for certificate in certificates] == [
        EVERYTHING["tls"]["issuer"]
    ] * 4


def test_the_number_of_regions_is_fixed_only_if_it_is_set():
    def settings(values):
        return "".join(text for one in of_kind(values, "ConfigMap").values() for text in one["data"].values())

    assert "[bootstrap]\nreplicas = 3\n" in settings({})
    # An upgrade with `--reuse-values` keeps the earlier default.
    assert "[bootstrap]\nregions = 64\nreplicas = 3\n" in settings({"bootstrap": {"regions": 64}})


def test_a_grid_can_have_fewer_servers_than_it_was_created_with():
    sets = of_kind({"bootstrap": {"nodes": 5}, "catalog": {"initialServers": 5}}, "StatefulSet")
    assert [stateful_set["spec"]["replicas"] for stateful_set in sets.values()] == [3, 3]


@pytest.mark.parametrize(
    ("policy", "is_checked", "strategy"),
    [("checked", True, "RollingUpdate"), ("manual", False, "OnDelete"), ("forced", False, "RollingUpdate")],
)
def test_only_repairs_skip_the_check_before_an_update(policy, is_checked, strategy):
    documents = of_kind({"updatePolicy": policy}, "Job", "StatefulSet")
    assert ("afdg-update-check" in documents) == is_checked
    for name in ["afdg-catalog", "afdg-region-node"]:
        assert documents[name]["spec"]["updateStrategy"] == {"type": strategy}


def test_old_backups_are_deleted_only_after_a_new_one_is_verified():
    pod = pod_spec(of_kind({"backup": BACKUPS | {"keep": 7}}, "CronJob")["afdg-backup"])
    assert [container["args"][1] for container in pod["initContainers"]] == ["create", "verify"]
    assert [container["args"][1:] for container in pod["containers"]] == [["prune", "--keep", "7"]]


@pytest.mark.parametrize("tag", [7, 1234567, 20270103120000, "007"])
def test_a_tag_may_have_only_digits(tag):
    values = {"image": {"tag": tag}, "regionNode": {"image": {"repository": "shop", "tag": tag}}}
    pods = map(pod_spec, of_kind(values, "StatefulSet", "Deployment", "Job", "Pod").values())
    assert {pod["containers"][0]["image"] for pod in pods} == {f"afdg:{tag}", f"shop:{tag}"}


def test_common_labels_are_on_all_objects_and_pods_but_select_nothing():
    [(name, value)] = EVERYTHING["commonLabels"].items()
    manifests = Manifests(render(values=EVERYTHING | {"extraObjects": []}))
    pods = [pod_template(document) for _, document in manifests.pods()]
    assert {one["metadata"]["labels"].get(name) for one in manifests.documents + pods} == {value}
    # Kubernetes refuses changes of these.
    for workload in manifests.workloads:
        assert name not in str([workload["spec"]["selector"], workload["spec"].get("volumeClaimTemplates")])


def test_the_service_its_account_and_the_claims_get_their_values():
    service = of_kind(EVERYTHING, "Service")["afdg-extension"]["spec"]
    assert service["loadBalancerClass"] == "example.com/balancer"
    assert service["externalTrafficPolicy"] == "Local"
    documents = of_kind(EVERYTHING, "ServiceAccount", "StatefulSet")
    assert documents["afdg"]["metadata"]["annotations"] == {"example.com/role": "agents"}
    claims = {name: one["spec"]["volumeClaimTemplates"] for name, one in documents.items() if "spec" in one}
    assert claims["afdg-region-node"][0]["metadata"]["annotations"] == {"example.com/copies": "none"}
    assert claims["afdg-catalog"][0]["metadata"] == {"name": "data"}


def test_the_certificate_of_extensions_names_each_of_their_services():
    documents = of_kind(EVERYTHING, "Certificate")
    names = set(documents["afdg-tls-extension"]["spec"]["dnsNames"])
    for service in ["afdg-extension", "afdg-extension-headless", "afdg-console"]:
        assert {service, f"{service}.grid.svc", f"{service}.grid.svc.north.internal"} <= names
    assert not any(name.endswith("cluster.local") for name in names)
    [config] = of_kind(EVERYTHING, "ConfigMap")["afdg-extension"]["data"].values()
    own = ["afdg-console.grid.svc", "afdg-console.grid.svc.north.internal"]
    assert tomllib.loads(config)["console_hosts"][:2] == own


@pytest.mark.parametrize(
    ("tls", "scheme"),
    [
        ({"mode": "secrets"}, "https"),
        ({"mode": "secrets", "clients": False}, "http"),
        ({"mode": "off"}, "http"),
    ],
)
def test_commands_in_every_pod_find_the_grid(tls, scheme):
    for document in of_kind(OPEN | {"tls": tls}, "StatefulSet", "Deployment", "Job", "Pod").values():
        variables = {one["name"]: one.get("value") for one in pod_spec(document)["containers"][0]["env"]}
        assert variables["AFDG_ENDPOINT"] == f"{scheme}://afdg-extension:7400"
        # With this variable, a command uses TLS whatever the scheme.
        assert ("AFDG_TLS" in variables) == (scheme == "https")


def hooks(values, event):
    """Returns the arguments of each command that runs at an event, in their order."""
    jobs = [(job["metadata"]["annotations"], pod_spec(job)) for job in of_kind(values, "Job").values()]
    jobs.sort(key=lambda job: int(job[0]["helm.sh/hook-weight"]))
    pods = [pod for annotations, pod in jobs if event in annotations["helm.sh/hook"].split(",")]
    return [
        " ".join(one["args"]) for pod in pods for one in pod.get("initContainers", []) + pod["containers"]
    ]


def test_a_rollback_first_removes_the_servers_that_its_target_lacks():
    drain, remove = hooks({"regionNode": {"replicas": 4}}, "pre-rollback")
    assert drain.startswith("node drain --above afdg-region-node-3 ")
    assert remove.startswith("catalog remove --above 3 ")
    pod = pod_spec(of_kind({}, "Job")["afdg-rollback"])
    for container in pod["initContainers"] + pod["containers"]:
        assert {"name": "AFDG_UNLESS_DOWN", "value": "true"} in container["env"]
    assert hooks({"regionNode": {"drain": {"enabled": False}}}, "pre-rollback") == []


def test_declared_rules_are_in_place_before_a_restore():
    assert hooks({}, "post-install") == []
    wait, rules, restore = hooks(EVERYTHING, "post-install")
    assert wait.startswith("status --wait") and rules.startswith("rule apply")
    assert restore.startswith("restore") and restore.endswith("--backup the-id --skip-rules")
    assert hooks(EVERYTHING, "post-rollback") == [rules]
    assert "--skip-rules" not in hooks(EVERYTHING | {"accessRules": []}, "post-install")[-1]


def first_rules(values):
    [server] = pod_spec(of_kind(values, "StatefulSet")["afdg-catalog"])["containers"]
    return [one["value"].split(",") for one in server["env"] if one["name"].startswith("AFDG_BOOTSTRAP_")]


def test_a_new_grid_admits_only_those_who_have_to_start_it():
    servers = [f"cert:{role}.afdg-grid.afdg.internal" for role in ["catalog", "region-node", "extension"]]
    assert first_rules({"accessRules": [{"who": "cert:ann", "may": "admin"}]}) == [
        ["cert:afdg-client"],
        servers,
    ]
    assert first_rules(BEHIND_A_PROXY) == [["token:jobs"]]
    with pytest.raises(Refused, match="nobody could administer the grid"):
        first_rules({"tls": {"mode": "off"}})


def test_metrics_need_a_generated_token():
    for workload in of_kind({}, "StatefulSet", "Deployment").values():
        variables = {one["name"]: one for one in pod_spec(workload)["containers"][0]["env"]}
        secret = variables["AFDG_METRICS_TOKEN"]["valueFrom"]["secretKeyRef"]
        assert secret == {"name": "afdg-metrics-token", "key": "token"}
    assert of_kind({}, "Secret")["afdg-metrics-token"]["data"]["token"]


def test_declared_rules_include_those_of_the_charts_own_pods():
    rules = json.loads(of_kind(EVERYTHING, "ConfigMap")["afdg-access-rules"]["data"]["rules.json"])
    assert {rule["who"]: rule["may"] for rule in rules} == {
        "cert:afdg-client": "admin",
        "cert:afdg-connect": "admin",
        **{
            f"cert:{role}.afdg-grid.afdg.internal": "observe"
            for role in ["catalog", "region-node", "extension"]
        },
        **{rule["who"]: rule["may"] for rule in EVERYTHING["accessRules"]},
    }
    assert repr(rules[-2]["per_second_max"]) == "2000000"


@pytest.mark.parametrize(("seconds", "expected"), [(None, 600), (0, 0), (86_400, 86_400)])
def test_a_node_has_time_to_hand_over_after_its_wait(seconds, expected):
    # Null removes the default, as `--reuse-values` does.
    pod = pod_spec(of_kind({"regionNode": {"stopWaitSeconds": seconds}}, "StatefulSet")["afdg-region-node"])
    assert {"name": "AFDG_STOP_WAIT_MS", "value": str(expected * 1000)} in pod["containers"][0]["env"]
    assert pod["terminationGracePeriodSeconds"] == expected + 60
