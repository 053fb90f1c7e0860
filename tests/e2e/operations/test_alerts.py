"""Checks the alerts and the dashboard with a real Prometheus and a grid of separate processes.

After the demo, every query of the dashboard and every metric of an alert must have a result, and no alert
may be active.

Then servers are killed and started again, and the right alerts must appear and disappear. Alerts appear
as soon as their condition holds, without the delay in `for`.
"""

import json
import re
import urllib.parse
import urllib.request

import yaml

from support.chart import CHART
from support.grid import NODES, Grid
from support.ports import free_address
from support.waiting import wait_until

MONITORING = CHART / "monitoring"
CATALOG = ["catalog-1", "catalog-2", "catalog-3"]
# Alerts about the disk of this machine, which can be active at any time.
ABOUT_DISK = {"AfdgDiskFillsUp", "AfdgSlowDisk"}
# Rates over shorter times make alerts disappear sooner.
RANGE = "15s"


class Prometheus:
    """A Prometheus that scrapes a grid, and ends with it."""

    def __init__(self, grid, program):
        self.address = free_address()
        rules = yaml.safe_load((MONITORING / "alerts.yaml").read_text())
        for rule in rules["groups"][0]["rules"]:
            rule.pop("for", None)
            rule["expr"] = rule["expr"].replace("[5m]", f"[{RANGE}]")
        config = {
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": ["alerts.yaml"],
            "scrape_configs": [
                {"job_name": "afdg", "static_configs": [{"targets": list(grid.health.values())}]}
            ],
        }
        (grid.folder / "alerts.yaml").write_text(yaml.safe_dump(rules))
        (grid.folder / "prometheus.yaml").write_text(yaml.safe_dump(config))
        command = [
            program,
            "--config.file=prometheus.yaml",
            "--storage.tsdb.path=prometheus",
            f"--web.listen-address={self.address}",
        ]
        grid.spawn("prometheus", command)

    def ask(self, path, **parameters):
        url = f"http://{self.address}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"
        with urllib.request.urlopen(url, timeout=10) as response:
            return json.load(response)["data"]

    def alerts(self):
        """Returns the names of the active alerts, except those about the disk."""
        return {alert["labels"]["alertname"] for alert in self.ask("alerts")["alerts"]} - ABOUT_DISK


def check_dashboard(monitor):
    """Checks that every query has a result, and returns their number."""
    panels = json.loads((MONITORING / "dashboard.json").read_text())["panels"]
    queries = [target["expr"] for panel in panels for target in panel.get("targets", [])]
    # This grid has neither workers nor Kafka clients. chart/test_alerts.py checks their queries.
    queries = [query for query in queries if not re.search("afdg_(worker|kafka)_", query)]
    for query in queries:
        filled = query.replace("$job", "afdg").replace("$__rate_interval", "1m")
        wait_until(f"a result of {query}", lambda filled=filled: monitor.ask("query", query=filled)["result"])
    return len(queries)


def test_alerts_and_the_dashboard_work_in_prometheus(afdg, prometheus):
    # The example has the metrics of subscriptions.
    grid = Grid(afdg, [*CATALOG, *NODES, "extension"], node_flags=["--example=retail"])
    monitor = Prometheus(grid, prometheus)
    with grid:
        check_working_grid(grid, monitor)
        check_faults(grid, monitor)


def check_working_grid(grid, monitor):
    grid.output("demo", "--customers", "50", "--purchases", "200")
    wait_until("a topic is created", lambda: grid.run("topic", "create", "consumed"))
    grid.output("group", "seek", 'a "quoted" group', "consumed", "--to=end", "--reason=test")
    wait_until("Prometheus is ready", lambda: "ready to receive" in grid.log("prometheus"))
    # Metrics of errors and refusals have values only after the first ones.
    poor = ["call", "bank.v1.Account/poor", "Withdraw", '{"cents":5}']
    assert not grid.run(*poor) and not grid.run(*poor, "--token", "wrong")
    print(f"{check_dashboard(monitor)} queries of the dashboard have results")
    wait_until("no alert is active", lambda: not monitor.alerts())
    for rule in monitor.ask("rules")["groups"][0]["rules"]:
        assert rule["health"] == "ok", rule
        # This grid has no workers. chart/test_alerts.py checks their alert.
        for metric in re.findall(r"afdg_(?!worker_)\w+", rule["query"]):
            wait_until(
                f"a value of {metric}", lambda metric=metric: monitor.ask("query", query=metric)["result"]
            )


def check_faults(grid, monitor):
    for servers, expected in [
        (["node-1"], {"AfdgNodeNotLive", "AfdgRegionsShortOfReplicas"}),
        (["node-1", "node-2"], {"AfdgRegionWithoutLeader", "AfdgErrors"}),
        (["catalog-3"], {"AfdgCatalogServerDown"}),
        (CATALOG, {"AfdgCatalogWithoutLeader"}),
        (["extension"], {"AfdgNoExtension"}),
    ]:
        killed = " and ".join(servers)
        grid.kill(*servers)

        def all_active(expected=expected):
            grid.call()
            return expected <= monitor.alerts()

        wait_until(f"without {killed}: {', '.join(sorted(expected))}", all_active)
        print(f"without {killed}: {', '.join(sorted(monitor.alerts()))}")
        grid.start(*servers)
        wait_until(f"no alert is active after the return of {killed}", lambda: not monitor.alerts())
