"""Checks alerts about backups, damaged files, missing pods, subscriptions and workers, with Prometheus.

The metrics are prepared. Each case is a release, whose metrics are like those of kube-state-metrics and of
the pod monitor.
"""

import json
import re
import subprocess
import time
import urllib.parse
import urllib.request

import pytest
import yaml

from support.chart import WITHOUT_TLS, render
from support.ports import free_address
from support.servers import QuietHandler, serve
from support.tools import ROOT
from support.waiting import wait_until

VALUES = WITHOUT_TLS | {
    "podMonitor": {"alerts": True},
    "backup": {"enabled": True, "existingClaim": "backups"},
}
# By release: the hours since its job was created and since its last success, and the expected alert.
CASES = {
    "recent": (100, 35, None),
    "old": (100, 37, "AfdgBackupTooOld"),
    "new": (1, None, None),
    "never": (37, None, "AfdgBackupTooOld"),
    "unknown": (None, None, "AfdgBackupAgeUnknown"),
}
# By release: the catalog servers in its values, and those that have a pod.
CATALOGS = {"recent": (3, 3), "old": (3, 2), "new": (1, 1), "never": (5, 3), "unknown": (3, 5)}
# By job: a subscription's lag on each of two nodes, its growth per second, its stopped partitions, the alert.
SUBSCRIPTIONS = {
    "growing": (6_000, 1, 0, "AfdgSubscriptionFallsBehind"),
    "shrinking": (60_000, -1, 0, None),
    "small": (10, 1, 0, None),
    "stopped": (0, 0, 1, "AfdgSubscriptionStopped"),
}
# By job: the cause for which two workers end in each second, and the alert.
WORKERS = {"crashing": ("exit", "AfdgWorkersEndOften"), "replaced": ("retired", None)}
# By job: the namespace and the pod of a node with stuck turns, and the alert.
NEIGHBOURS = {
    "own": ("grid", "new-afdg-region-node-0", "AfdgStuckTurns"),
    "staging": ("staging", "new-afdg-region-node-0", None),
    "other": ("grid", "other-afdg-region-node-0", None),
}


class Metrics(QuietHandler):
    started = 0.0

    def do_GET(self):
        lines = [f'afdg_damaged_segments{{pod="new-afdg-region-node-{count}"}} {count}' for count in [0, 1]]
        for job, (namespace, pod, _) in NEIGHBOURS.items():
            lines.append(f'afdg_region_stuck_turns{{job="{job}",namespace="{namespace}",pod="{pod}"}} 1')
        for release, (created, succeeded, _) in CASES.items():
            labels = f'{{namespace="grid",cronjob="{release}-afdg-backup"}}'
            for name, hours in [("created", created), ("status_last_successful_time", succeeded)]:
                if hours:
                    lines.append(f"kube_cronjob_{name}{labels} {time.time() - hours * 3600}")
        for release, (_, running) in CATALOGS.items():
            for index in range(running):
                labels = f'{{job="{release}",namespace="grid",pod="{release}-afdg-catalog-{index}"}}'
                lines.append(f"afdg_catalog_leads{labels} {int(index == 0)}")
        for job, (lag, growth, stopped, _) in SUBSCRIPTIONS.items():
            now = lag + growth * (time.monotonic() - self.started)
            for node in range(2):
                labels = f'{{job="{job}",instance="{node}",type="a.B",topic="orders"}}'
                lines.append(f"afdg_subscription_lag_records{labels} {now}")
                lines.append(f"afdg_subscription_stopped_partitions{labels} {stopped}")
        for job, (cause, _) in WORKERS.items():
            ended = int(2 * (time.monotonic() - self.started))
            lines.append(f'afdg_worker_ends_total{{job="{job}",cause="{cause}"}} {ended}')
        self.send_response(200)
        self.send_header("Content-Type", "text/plain; version=0.0.4")
        self.end_headers()
        self.wfile.write("".join(f"{line}\n" for line in lines).encode())


def rules():
    """Returns the rules of all releases, without their delays."""
    documents = [
        document
        for release, (replicas, _) in CATALOGS.items()
        for document in render(release, VALUES | {"catalog": {"replicas": replicas}})
    ]
    groups = [
        group for one in documents if one["kind"] == "PrometheusRule" for group in one["spec"]["groups"]
    ]
    return [{"alert": rule["alert"], "expr": rule["expr"]} for group in groups for rule in group["rules"]]


def active_alerts(address):
    try:
        with urllib.request.urlopen(f"http://{address}/api/v1/alerts", timeout=10) as response:
            alerts = json.load(response)["data"]["alerts"]
    except OSError:
        return None
    return {
        (labels["alertname"], labels.get("cronjob") or labels.get("pod") or labels["job"])
        for labels in (alert["labels"] for alert in alerts)
    }


def query(address, expression):
    url = f"http://{address}/api/v1/query?{urllib.parse.urlencode({'query': expression})}"
    with urllib.request.urlopen(url, timeout=10) as response:
        return json.load(response)["data"]["result"]


def dashboard_targets():
    documents = render(values=WITHOUT_TLS | {"podMonitor": {"dashboard": True}})
    [text] = [one["data"]["afdg.json"] for one in documents if one["metadata"]["name"] == "afdg-dashboard"]
    return [target for panel in json.loads(text)["panels"] for target in panel["targets"]]


def test_the_dashboard_names_pods_and_uses_documented_metrics(helm):
    reference = (ROOT / "docs/reference/metrics.md").read_text()
    targets = dashboard_targets()
    legends = {target["legendFormat"] for target in targets}
    assert "{{pod}}" in legends and "instance" not in str(targets)
    used = {re.sub("_(bucket|count)$", "", name) for name in re.findall(r"afdg_\w+", str(targets))}
    assert {"afdg_worker_ends_total", "afdg_kafka_errors_total"} <= used
    assert used <= set(re.findall(r"afdg_\w+", reference))


@pytest.fixture
def exporter():
    """The address of the prepared metrics."""
    Metrics.started = time.monotonic()
    with serve(Metrics) as url:
        yield url.removeprefix("http://")


def test_old_backups_damaged_files_and_missing_pods_cause_alerts(helm, prometheus, exporter, scratch):
    config = {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": ["alerts.yaml"],
        "scrape_configs": [
            {
                "job_name": "afdg",
                "honor_labels": True,
                "static_configs": [{"targets": [exporter]}],
            }
        ],
    }
    (scratch / "prometheus.yml").write_text(yaml.safe_dump(config))
    (scratch / "alerts.yaml").write_text(yaml.safe_dump({"groups": [{"name": "all", "rules": rules()}]}))
    expected = {(alert, f"{release}-afdg-backup") for release, (*_, alert) in CASES.items() if alert}
    expected.add(("AfdgDamagedSegments", "new-afdg-region-node-1"))
    expected |= {("AfdgCatalogServerDown", "old"), ("AfdgCatalogServerDown", "never")}
    expected |= {(alert, job) for job, (*_, alert) in (SUBSCRIPTIONS | WORKERS | NEIGHBOURS).items() if alert}
    address = free_address()
    with subprocess.Popen([prometheus, f"--web.listen-address={address}"], cwd=scratch) as server:
        try:
            wait_until(
                f"exactly these alerts are active: {expected}", lambda: active_alerts(address) == expected
            )
            stuck = 'ALERTS{alertname="AfdgStuckTurns", namespace="grid"}'
            wait_until("an aggregated alert names its namespace", lambda: query(address, stuck))
            # Prometheus refuses a query that it can't parse.
            for target in dashboard_targets():
                query(address, target["expr"].replace("$__rate_interval", "1m"))
        finally:
            print("active:", active_alerts(address))
            server.kill()
