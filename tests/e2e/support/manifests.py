"""Finds pods, containers and servers in the documents of the chart."""

from support.chart import render


def pod_template(document):
    """Returns the pod template of a workload or job, or a pod itself. Other documents have none."""
    if document["kind"] == "Pod":
        return document
    if document["kind"] == "CronJob":
        document = document["spec"]["jobTemplate"]
    return document.get("spec", {}).get("template", {})


def pod_spec(document):
    return pod_template(document).get("spec", {})


def pod_labels(document):
    return pod_template(document)["metadata"]["labels"]


def role_of(workload):
    return pod_labels(workload).get("app.kubernetes.io/component")


class Manifests:
    def __init__(self, documents):
        self.documents = documents
        self.workloads = self.of_kind("StatefulSet", "Deployment")
        self.config_maps = {document["metadata"]["name"]: document for document in self.of_kind("ConfigMap")}
        self.services = {
            document["metadata"]["name"]: document["spec"] for document in self.of_kind("Service")
        }

    def of_kind(self, *kinds):
        return [document for document in self.documents if document["kind"] in kinds]

    def pods(self):
        """Yields everything that runs pods, including jobs and tests."""
        for document in self.documents:
            if pod_spec(document).get("containers"):
                yield document["metadata"]["name"], document

    def containers(self):
        for name, document in self.pods():
            spec = pod_spec(document)
            for container in spec.get("initContainers", []) + spec["containers"]:
                yield document, f"{name}/{container['name']}", container

    def servers(self):
        """Yields the containers that run catalog servers, region nodes and extensions."""
        for workload in self.workloads:
            for container in pod_spec(workload)["containers"]:
                if container["name"] == role_of(workload):
                    yield workload, f"{workload['metadata']['name']}/{container['name']}", container


def region_node_container(values):
    """Returns the container of the region nodes, as the chart renders it with these values."""
    servers = Manifests(render(values=values)).servers()
    [container] = [container for workload, _, container in servers if role_of(workload) == "region-node"]
    return container
