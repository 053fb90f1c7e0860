"""The schemas of Kubernetes, and the rules for the chart's documents that no schema covers."""

import tomllib
from itertools import filterfalse

import kubernetes_validate

from support.chart import NAMESPACE
from support.manifests import pod_labels, pod_spec, role_of

# 1.28 is the oldest version that the chart supports.
KUBERNETES_VERSIONS = ("1.28", "1.37")
ROLES = {"catalog", "region-node", "extension"}
# Kinds that the chart must not contain, because `helm uninstall` would delete data with them. Deleting a
# namespace deletes its volumes.
KEPT_BY_AN_UNINSTALL = {"Namespace", "PersistentVolume", "PersistentVolumeClaim"}
# Kinds of operators, for which there are no schemas.
UNKNOWN_TO_KUBERNETES = {"Certificate", "PodMonitor", "PrometheusRule"}
# Objects that users create, with their keys.
CERTIFICATE = {"tls.crt", "tls.key", "ca.crt"}
SECRETS_MADE_BY_HAND = {
    "shared": {"token", "accepted"},
    "operator": {"token"},
    "metrics": {"token"},
    "rest": {"token"},
    "public-certificate": CERTIFICATE,
} | {f"behind-a-proxy-afdg-tls-{role}": CERTIFICATE for role in ROLES}
CONFIG_MAPS_OF_KUBERNETES = {"kube-root-ca.crt"}
# Labels that Kubernetes adds to pods.
LABELS_GIVEN = {"apps.kubernetes.io/pod-index", "controller-revision-hash", "topology.kubernetes.io/zone"}


def is_export(workload):
    return (role_of(workload) or "").startswith("export-")


# Each rule takes `Manifests`, and yields a message for each violation.
RULES = []


def rule(function):
    RULES.append(function)
    return function


@rule
def each_release_has_three_workloads(manifests):
    found = {}
    for workload in manifests.workloads:
        roles = found.setdefault(pod_labels(workload)["app.kubernetes.io/instance"], set())
        if role_of(workload) != "connect" and not is_export(workload):
            roles.add(role_of(workload))
    for release, roles in found.items():
        if roles != ROLES:
            yield f"the release {release} has the roles {sorted(roles)}, not {sorted(ROLES)}"


@rule
def no_name_is_used_twice(manifests):
    seen = set()
    for document in manifests.documents:
        name = (document["kind"], document["metadata"]["name"])
        if name in seen:
            yield f"{name} is defined twice"
        seen.add(name)


@rule
def probes_ask_the_declared_health_port(manifests):
    for _, name, container in manifests.servers():
        ports = {port["name"]: port["containerPort"] for port in container["ports"]}
        if len(set(ports.values())) != len(ports) or "grpc" not in ports or "health" not in ports:
            yield f"{name} declares {ports}; expected different ports for `grpc` and `health`"
        for probe in ("startupProbe", "livenessProbe", "readinessProbe"):
            asked = container.get(probe, {}).get("grpc", {}).get("port")
            if asked != ports.get("health"):
                yield f"{name}: {probe} uses port {asked}; the health port is {ports.get('health')}"


@rule
def containers_have_requests_and_limits(manifests):
    for _, name, container in manifests.containers():
        resources = container.get("resources", {})
        for side in ("requests", "limits"):
            for what in ("cpu", "memory"):
                if what not in resources.get(side, {}):
                    yield f"{name} has no {what} in resources.{side}"


@rule
def pods_and_containers_are_locked_down(manifests):
    for name, document in manifests.pods():
        spec = pod_spec(document)
        context = spec.get("securityContext", {})
        if not context.get("runAsNonRoot") or not context.get("runAsUser"):
            yield f"{name} may run as root"
        if context.get("seccompProfile") != {"type": "RuntimeDefault"}:
            yield f"{name} does not use the runtime's seccomp profile"
        if spec.get("automountServiceAccountToken") is not False:
            yield f"{name} mounts the service account's token"
        if spec.get("enableServiceLinks") is not False:
            yield f"{name} lets Kubernetes add AFDG_..._PORT variables"
    for account in manifests.of_kind("ServiceAccount"):
        if account.get("automountServiceAccountToken") is not False:
            yield "the service account's token is mounted"
    for _, name, container in manifests.containers():
        context = container.get("securityContext", {})
        if context.get("allowPrivilegeEscalation") is not False:
            yield f"{name} may escalate privileges"
        if context.get("readOnlyRootFilesystem") is not True:
            yield f"{name} may write to its root file system"
        if context.get("capabilities") != {"drop": ["ALL"]}:
            yield f"{name} does not drop all capabilities"
        image = container["image"]
        if ":" not in image or image.endswith((":", ":latest")):
            yield f"{name}: the image '{image}' has no version"


@rule
def servers_never_see_the_service_account(manifests):
    for workload, name, container in manifests.servers():
        tokens = {volume["name"] for volume in pod_spec(workload)["volumes"] if "projected" in volume}
        if tokens & {mount["name"] for mount in container["volumeMounts"]}:
            yield f"{name} mounts the service account's token"


@rule
def the_drain_fits_into_the_grace_period(manifests):
    for workload in manifests.workloads:
        seconds = pod_spec(workload).get("terminationGracePeriodSeconds", 0)
        if seconds < 60:
            yield f"{workload['metadata']['name']}: a drain may need 60 s; the pod has {seconds} s"


@rule
def every_workload_has_one_disruption_budget(manifests):
    budgets = manifests.of_kind("PodDisruptionBudget")
    # An export has one pod, and loses nothing while it is down.
    for workload in filterfalse(is_export, manifests.workloads):
        matching = [budget for budget in budgets if selects(budget["spec"]["selector"], pod_labels(workload))]
        if len(matching) != 1:
            yield f"{workload['metadata']['name']} has {len(matching)} disruption budgets"
        elif matching[0]["spec"].get("maxUnavailable") != 1:
            yield f"{matching[0]['metadata']['name']} must set maxUnavailable to 1"
        elif matching[0]["spec"].get("unhealthyPodEvictionPolicy") != "AlwaysAllow":
            yield f"{matching[0]['metadata']['name']} must allow the eviction of unhealthy pods"
    for budget in budgets:
        if not any(
            selects(budget["spec"]["selector"], pod_labels(workload)) for workload in manifests.workloads
        ):
            yield f"{budget['metadata']['name']} selects no pod"


@rule
def selectors_match_their_own_pods_only(manifests):
    for workload in manifests.workloads:
        name, spec = workload["metadata"]["name"], pod_spec(workload)
        selectors = [("selector", workload["spec"]["selector"])]
        for spread in spec.get("topologySpreadConstraints", []):
            selectors.append(("topologySpreadConstraints", spread["labelSelector"]))
        anti = spec.get("affinity", {}).get("podAntiAffinity", {})
        terms = anti.get("requiredDuringSchedulingIgnoredDuringExecution", [])
        terms += [
            term["podAffinityTerm"]
            for term in anti.get("preferredDuringSchedulingIgnoredDuringExecution", [])
        ]
        selectors += [("podAntiAffinity", term["labelSelector"]) for term in terms]
        for what, selector in selectors:
            selected = [
                other for other, document in manifests.pods() if selects(selector, pod_labels(document))
            ]
            if selected != [name]:
                yield f"{name}: {what} selects the pods of {selected}"


@rule
def services_lead_to_a_port_of_one_workload(manifests):
    for name, spec in manifests.services.items():
        selected = [
            d for _, d in manifests.pods() if selects({"matchLabels": spec["selector"]}, pod_labels(d))
        ]
        if len(selected) != 1:
            yield f"service {name} selects {len(selected)} workloads"
            continue
        ports = {p["name"]: p["containerPort"] for p in pod_spec(selected[0])["containers"][0]["ports"]}
        for port in spec["ports"]:
            if ports.get(port["targetPort"]) != port["port"]:
                yield f"service {name}: port {port['port']} targets {port['targetPort']} of {ports}"


@rule
def stateful_sets_have_headless_services(manifests):
    for workload in manifests.of_kind("StatefulSet"):
        name, spec = workload["metadata"]["name"], workload["spec"]
        service = manifests.services.get(spec["serviceName"])
        if service is None:
            yield f"{name}: there is no service {spec['serviceName']}"
        elif service.get("clusterIP") != "None" or not service.get("publishNotReadyAddresses"):
            yield f"{name}: its service must be headless and publish pods that are not ready"
        elif not selects({"matchLabels": service["selector"]}, pod_labels(workload)):
            yield f"{name}: the service {spec['serviceName']} does not select its pods"
        if spec.get("podManagementPolicy") != "Parallel":
            yield f"{name}: podManagementPolicy must be Parallel, for the start after a full stop"


@rule
def an_uninstall_keeps_the_data(manifests):
    for document in manifests.of_kind(*KEPT_BY_AN_UNINSTALL):
        yield f"{document['kind']} {document['metadata']['name']} would be deleted with its data"
    for workload in manifests.of_kind("StatefulSet"):
        kept = workload["spec"].get("persistentVolumeClaimRetentionPolicy", {})
        if kept != {"whenDeleted": "Retain", "whenScaled": "Retain"}:
            yield f"{workload['metadata']['name']} does not retain its volumes"


@rule
def every_object_names_the_namespace_of_its_release(manifests):
    for document in manifests.documents:
        expected = None if document["kind"].startswith("ClusterRole") else NAMESPACE
        found = document["metadata"].get("namespace")
        if found != expected:
            yield f"{document['kind']} {document['metadata']['name']} is in {found}, not in {expected}"


@rule
def everyone_reaches_the_health_port_only(manifests):
    for policy in manifests.of_kind("NetworkPolicy"):
        open_ports = [
            port["port"]
            for rule in policy["spec"]["ingress"]
            if "from" not in rule
            for port in rule.get("ports", [])
        ]
        expected = [] if policy["metadata"]["name"].endswith("-connect") else ["health"]
        if open_ports != expected:
            yield f"{policy['metadata']['name']} opens {open_ports} to everyone, not {expected}"


@rule
def network_policies_select_pods(manifests):
    for policy in manifests.of_kind("NetworkPolicy"):
        if not any(selects(policy["spec"]["podSelector"], pod_labels(w)) for w in manifests.workloads):
            yield f"{policy['metadata']['name']} selects no pod"


@rule
def references_lead_somewhere(manifests):
    accounts = {document["metadata"]["name"] for document in manifests.of_kind("ServiceAccount")}
    secrets = {
        document["metadata"]["name"]: {"token", "accepted"} for document in manifests.of_kind("Secret")
    }
    secrets |= {document["spec"]["secretName"]: CERTIFICATE for document in manifests.of_kind("Certificate")}
    secrets |= SECRETS_MADE_BY_HAND
    for workload in manifests.workloads:
        name, spec = workload["metadata"]["name"], pod_spec(workload)
        if spec.get("serviceAccountName") not in accounts:
            yield f"{name}: there is no service account {spec.get('serviceAccountName')}"
        volumes = {volume["name"] for volume in spec.get("volumes", [])}
        volumes |= {claim["metadata"]["name"] for claim in workload["spec"].get("volumeClaimTemplates", [])}
        for volume in spec.get("volumes", []):
            if "configMap" in volume and volume["configMap"]["name"] not in manifests.config_maps:
                yield f"{name}: there is no ConfigMap {volume['configMap']['name']}"
            is_needed = "secret" in volume and not volume["secret"].get("optional")
            if is_needed and volume["secret"]["secretName"] not in secrets:
                yield f"{name}: there is no secret {volume['secret']['secretName']}"
        for container in spec.get("initContainers", []) + spec["containers"]:
            for mount in container.get("volumeMounts", []):
                if mount["name"] not in volumes:
                    yield f"{name}: there is no volume {mount['name']}"
    for workload, name, container in manifests.containers():
        for variable in container.get("env", []):
            source = variable.get("valueFrom", {})
            secret = source.get("secretKeyRef")
            if secret and secret["key"] not in secrets.get(secret["name"], ()):
                yield f"{name}: {variable['name']} refers to an undocumented secret or key"
            path = source.get("fieldRef", {}).get("fieldPath", "")
            if path.startswith("metadata.labels["):
                label = path.removeprefix("metadata.labels['").removesuffix("']")
                if label not in LABELS_GIVEN and label not in pod_labels(workload):
                    yield f"{name}: {variable['name']} refers to the missing label {label}"


@rule
def variables_are_defined_before_they_are_used(manifests):
    for _, name, container in manifests.containers():
        defined = set()
        for variable in container.get("env", []):
            value = variable.get("value", "")
            for part in value.split("$(")[1:]:
                used = part.partition(")")[0]
                if used not in defined:
                    yield f"{name}: {variable['name']} uses $({used}), which is not defined above it"
            defined.add(variable["name"])


@rule
def commands_connect_to_an_extension(manifests):
    for _, name, container in manifests.containers():
        arguments = container.get("args", [])
        if "--endpoint" not in arguments:
            continue
        address = arguments[arguments.index("--endpoint") + 1].partition("://")[2]
        service, _, port = address.partition(":")
        ports = [str(port["port"]) for port in manifests.services.get(service, {}).get("ports", [])]
        if port not in ports:
            yield f"{name} connects to {address}, which is no service"


@rule
def configurations_parse_and_agree_with_the_pods(manifests):
    for workload, name, container in manifests.servers():
        config = configuration(manifests, workload, container)
        if isinstance(config, str):
            yield f"{name}: {config}"
            continue
        ports = {port["name"]: port["containerPort"] for port in container["ports"]}
        for key, port in (("listen", "grpc"), ("health_listen", "health")):
            if config.get(key) not in (f"0.0.0.0:{ports[port]}", f"[::]:{ports[port]}"):
                yield f"{name}: {key} is {config.get(key)}; the port {port} is {ports[port]}"
        mounts = {mount["mountPath"] for mount in container["volumeMounts"] if not mount.get("readOnly")}
        if "data" in config and config["data"] not in mounts:
            yield f"{name}: data goes to {config['data']}, where no volume is mounted"
        catalog = workload["metadata"]["name"].removesuffix(role_of(workload)) + "catalog"
        possible = [
            f"{catalog}-{i}.{catalog}:{manifests.services[catalog]['ports'][0]['port']}" for i in range(5)
        ]
        if "catalog" in config and config["catalog"] != possible:
            yield f"{name}: the catalog servers can be {possible}, not {config['catalog']}"
        peers = config.get("peers", {})
        if peers != {str(i + 1): address for i, address in enumerate(possible[: len(peers)])}:
            yield f"{name}: the first of {possible} are not {peers}"


def configuration(manifests, workload, container):
    """Returns the configuration that a container reads, or a message that says why there is none."""
    path = container["args"][container["args"].index("--config") + 1]
    folder, _, file = path.rpartition("/")
    for mount in container["volumeMounts"]:
        if mount["mountPath"] == folder:
            for volume in pod_spec(workload)["volumes"]:
                if volume["name"] == mount["name"]:
                    text = manifests.config_maps[volume["configMap"]["name"]]["data"].get(file)
                    if text is None:
                        return f"the ConfigMap has no {file}"
                    try:
                        return tomllib.loads(text)
                    except tomllib.TOMLDecodeError as error:
                        return f"{file} is not valid TOML: {error}"
    return f"{path} is not mounted"


def selects(selector, labels):
    """Returns whether a label selector matches `labels`. Fails if the selector uses other features than this
    function supports, or if it is empty and would match every pod."""
    unknown = set(selector) - {"matchLabels", "matchExpressions"}
    if unknown or not selector:
        raise ValueError(f"can't evaluate the selector {selector}")
    for key, value in selector.get("matchLabels", {}).items():
        if labels.get(key) != value:
            return False
    for expression in selector.get("matchExpressions", []):
        if expression["operator"] != "In":
            raise ValueError(f"can't evaluate the operator {expression['operator']}")
        if labels.get(expression["key"]) not in expression["values"]:
            return False
    return True


def invalid(documents):
    """Returns a message for each document that does not conform to the schemas of Kubernetes."""
    wrong = []
    for version in KUBERNETES_VERSIONS:
        for document in documents:
            if document["kind"] in UNKNOWN_TO_KUBERNETES:
                continue
            name = f"{document['kind']} {document['metadata']['name']}"
            try:
                kubernetes_validate.validate(document, version, strict=True)
            except (
                kubernetes_validate.ValidationError,
                kubernetes_validate.SchemaNotFoundError,
                kubernetes_validate.InvalidSchemaError,
            ) as error:
                wrong.append(f"{name} is invalid in Kubernetes {version}: {error}")
    return wrong
