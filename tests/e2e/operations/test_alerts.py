#!/usr/bin/env python3
"""Checks the alerts and the dashboard with a real Prometheus and a grid of separate processes.

    check_alerts.py --afdg target/debug/afdg --prometheus prometheus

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
from support.grid import LocalGrid, argument_parser, wait_until

MONITORING = CHART / "monitoring"
CATALOG = ["catalog-1", "catalog-2", "catalog-3"]
# Alerts about the disk of this machine, which can be active at any time.
ABOUT_DISK = {"AfdgDiskFillsUp", "AfdgSlowDisk"}
# Rates over shorter times make alerts disappear sooner.
RANGE = "15s"


class Cluster(LocalGrid):
    """The servers of a grid, and Prometheus."""

    def __init__(self, afdg, prometheus):
        super().__init__(afdg, servers=[*CATALOG, "node-1", "node-2", "node-3", "extension"])
        for name in ["node-1", "node-2", "node-3"]:
            # For the metrics of subscriptions.
            self.commands[name] += ["--example", "retail"]
        self.prometheus = self.spare_address
        self.commands["prometheus"] = self.configure_prometheus(prometheus)

    def configure_prometheus(self, program):
        rules = yaml.safe_load((MONITORING / "alerts.yaml").read_text())
        for rule in rules["groups"][0]["rules"]:
            rule.pop("for", None)
            rule["expr"] = rule["expr"].replace("[5m]", f"[{RANGE}]")
        config = {
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": ["alerts.yaml"],
            "scrape_configs": [
                {"job_name": "afdg", "static_configs": [{"targets": list(self.health.values())}]}
            ],
        }
        (self.folder / "alerts.yaml").write_text(yaml.safe_dump(rules))
        (self.folder / "prometheus.yaml").write_text(yaml.safe_dump(config))
        return [
            program,
            "--config.file=prometheus.yaml",
            "--storage.tsdb.path=prometheus",
            f"--web.listen-address={self.prometheus}",
        ]

    def ask(self, path, **parameters):
        url = f"http://{self.prometheus}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"
        with urllib.request.urlopen(url, timeout=10) as response:
            return json.load(response)["data"]

    def alerts(self):
        """Returns the names of the active alerts, except those about the disk."""
        return {alert["labels"]["alertname"] for alert in self.ask("alerts")["alerts"]} - ABOUT_DISK


def check_dashboard(cluster):
    """Checks that every query has a result, and returns their number."""
    panels = json.loads((MONITORING / "dashboard.json").read_text())["panels"]
    queries = [target["expr"] for panel in panels for target in panel.get("targets", [])]
    for query in queries:
        filled = query.replace("$job", "afdg").replace("$__rate_interval", "1m")
        wait_until(f"a result of {query}", lambda filled=filled: cluster.ask("query", query=filled)["result"])
    return len(queries)


def check(cluster):
    cluster.output("demo", "--customers", "50", "--purchases", "200")
    wait_until("a topic is created", lambda: cluster.run("topic", "create", "consumed"))
    cluster.output("group", "seek", 'a "quoted" group', "consumed", "--to=end", "--reason=test")
    wait_until("Prometheus is ready", lambda: "ready to receive" in cluster.log("prometheus"))
    # Metrics of errors and refusals have values only after the first ones.
    poor = ["call", "bank.v1.Account/poor", "Withdraw", '{"cents":5}']
    assert not cluster.run(*poor) and not cluster.run(*poor, "--token", "wrong")
    print(f"{check_dashboard(cluster)} queries of the dashboard have results")
    wait_until("no alert is active", lambda: not cluster.alerts())
    for rule in cluster.ask("rules")["groups"][0]["rules"]:
        assert rule["health"] == "ok", rule
        # This grid has no workers. check_alerts_of_chart.py checks their alert.
        for metric in re.findall(r"afdg_(?!worker_)\w+", rule["query"]):
            wait_until(
                f"a value of {metric}", lambda metric=metric: cluster.ask("query", query=metric)["result"]
            )

    for servers, expected in [
        (["node-1"], {"AfdgNodeNotLive", "AfdgRegionsShortOfReplicas"}),
        (["node-1", "node-2"], {"AfdgRegionWithoutLeader", "AfdgErrors"}),
        (["catalog-3"], {"AfdgCatalogServerDown"}),
        (CATALOG, {"AfdgCatalogWithoutLeader"}),
        (["extension"], {"AfdgNoExtension"}),
    ]:
        killed = " and ".join(servers)
        cluster.kill(*servers)

        def all_active(expected=expected):
            cluster.call()
            return expected <= cluster.alerts()

        wait_until(f"without {killed}: {', '.join(sorted(expected))}", all_active)
        print(f"without {killed}: {', '.join(sorted(cluster.alerts()))}")
        cluster.start(*servers)
        wait_until(f"no alert is active after the return of {killed}", lambda: not cluster.alerts())


if __name__ == "__main__":
    parser = argument_parser(__doc__)
    parser.add_argument("--prometheus", default="prometheus")
    arguments = parser.parse_args()
    with Cluster(arguments.afdg, arguments.prometheus) as started:
        check(started)
