"""The pods of hooks, tests and backups."""

import json

import pytest
import yaml

from . import daemons, documents
from .grid import NAME, NAMESPACE, SERVERS, HelmRelease

pytestmark = pytest.mark.kubernetes

COUNTER = "counter.v1.Counter/saved"


def test_hooks_and_tests_run_on_a_tainted_machine_with_the_pod_template(grid: HelmRelease) -> None:
    grid.kubectl("taint", "node", daemons.NODE, "dedicated=grid:NoSchedule")
    tolerant = {"podTemplate": {"spec": {"tolerations": [{"key": "dedicated", "value": "grid"}]}}}
    grid.set_values({"catalog": tolerant, "regionNode": tolerant | {"replicas": 4}, "extension": tolerant})
    grid.set_values(yaml.safe_load(documents.code(documents.CHART_README, "sidecar.istio.io")))
    # Helm deletes the hooks' jobs when they have succeeded. A finalizer keeps their pods.
    grid.set_values({"jobs": {"podTemplate": {"metadata": {"finalizers": ["example.com/test"]}}}})
    grid.install()

    grid.set_values({"catalog": {"replicas": 1}, "regionNode": {"replicas": 3}})
    grid.upgrade("--wait")
    grid.wait_until_healthy()
    grid.helm("test", NAME)

    others = f"app.kubernetes.io/instance={NAME},{SERVERS.replace(' in ', ' notin ')}"
    pods = grid.get("pods", f"--selector={others}")["items"]
    names = [pod["metadata"]["labels"].get("job-name", pod["metadata"]["name"]) for pod in pods]
    assert names == ["afdg-catalog-remove", "afdg-region-node-drain", "afdg-test-call", "afdg-test-status"]
    for pod in pods:
        assert pod["status"]["phase"] == "Succeeded"
        assert pod["metadata"]["labels"]["sidecar.istio.io/inject"] == "false"
        assert pod["spec"]["containers"][0]["resources"]["limits"]["memory"] == "4Gi"


def test_the_cron_job_makes_backups_that_restore_a_lost_grid(grid: HelmRelease) -> None:
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    metadata = {"name": "backups", "namespace": NAMESPACE}
    grid.cluster.create(
        {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": claim}
    )
    grid.kubectl("create", "secret", "generic", "backup-key", f"--from-literal=key={'7' * 64}")
    # The default schedule could start a job at any point of the test.
    backup = {
        "enabled": True,
        "existingClaim": "backups",
        "keySecret": "backup-key",
        "schedule": "0 0 29 2 *",
    }
    grid.set_values({"backup": backup | {"keep": 1}})
    grid.install()

    grid.afdg("call", COUNTER, "Add", '{"delta":3}')
    grid.upgrade("--set=backup.schedule=* * * * *")
    grid.cluster.wait_until(
        "a scheduled job has succeeded",
        lambda: "lastSuccessfulTime" in grid.get("cronjob/afdg-backup")["status"],
    )
    grid.upgrade()
    grid.kubectl("delete", "jobs", "--all", "--cascade=foreground")
    grid.afdg("call", COUNTER, "Add", '{"delta":4}')
    grid.cluster.shell(documents.code(documents.CHART_README, "create job now"))
    assert grid.job_succeeds("now")
    print(grid.kubectl("logs", "job/now", "--all-containers"))

    grid.kubectl("delete", "pod", "operator")
    grid.helm("uninstall", NAME, "--wait")
    grid.kubectl("delete", "persistentvolumeclaims", f"--selector=app.kubernetes.io/instance={NAME}")
    grid.set_values({"restore": {"existingClaim": "backups", "keySecret": "backup-key"}})
    grid.install()
    assert json.loads(grid.afdg("call", COUNTER, "Get")) == {"value": "7"}
    # The alert about old backups relies on this time.
    assert "lastSuccessfulTime" not in grid.get("cronjob/afdg-backup")["status"]
