"""docs/reference/metrics.md, from the code that registers the metrics.

Running servers would not do: many metrics appear only after rare events.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass

from reference.markdown import code, page, sentence, table
from reference.sources import STRING, SourceError, constants, read, require, require_same, unquote
from support.tools import ROOT

# The folders with the code of servers.
FOLDERS = ["catalog", "crates", "extension", "program/src/workers", "region-node"]
# Its strings that begin with `afdg_` are the names of crates.
NOT_METRICS = "crates/runtime/src/handler_log/scope.rs"
# A metric's name, and its help as a literal or as the variable `help`. A gauge's label can follow.
REGISTRATION = re.compile(
    rf'(\w*)\(\s*(?:(?:&mut )?registry,\s*)?"(afdg_\w+)",\s*(?:{STRING}|help),\s*(?:"(\w+)"|([A-Z_]+),)?'
)
# The labels of the gauges in a file's table.
TABLE_LABELS = {
    "region-node/src/server/metrics.rs": "region",
    "region-node/src/topics/partitions/metrics.rs": "topic partition",
}
# The kind and the labels of each metric that is passed to `register`, since only its type has them.
REGISTERED = {
    "afdg_apply_seconds": "histogram",
    "afdg_extension_errors": "counter type reason",
    "afdg_extension_message_seconds": "histogram type",
    "afdg_extension_refusals": "counter reason",
    "afdg_extension_stream_messages": "counter",
    "afdg_extension_stream_runs": "counter",
    "afdg_extension_streams": "gauge",
    "afdg_group_refused_commits": "counter error",
    "afdg_kafka_batch_bytes": "counter request",
    "afdg_kafka_closed_connections": "counter reason",
    "afdg_kafka_errors": "counter request error",
    "afdg_kafka_request_seconds": "histogram request",
    "afdg_log_write_seconds": "histogram",
    "afdg_node_commit_seconds": "histogram",
    "afdg_node_errors": "counter reason",
    "afdg_node_message_seconds": "histogram",
    "afdg_node_turn_seconds": "histogram",
    "afdg_port_dropped_connections": "counter port",
    "afdg_region_refused_messages": "counter region",
    "afdg_region_transaction_attempts": "counter region",
    "afdg_region_transaction_conflicts": "counter region",
    "afdg_server_refusals": "counter reason",
    "afdg_subscription_lag_records": "gauge type topic",
    "afdg_subscription_records": "counter type topic result",
    "afdg_subscription_stopped_partitions": "gauge type topic",
    "afdg_worker_ends": "counter app release cause",
    "afdg_worker_memory_bytes": "gauge app release",
    "afdg_worker_processes": "gauge app release",
    "afdg_worker_queued_turns": "gauge app release",
    "afdg_worker_repeated_turns": "counter app release",
}
NOTES = {
    "afdg_apply_seconds": "Many values above 25 ms mean that the server needs more CPU.",
    "afdg_catalog_nodes": "`state` is `live`, `joining`, `suspect` or `dead`.",
    "afdg_checkpoint_age_seconds": "Hours are normal if few rows change.",
    "afdg_extension_pool_bytes": "`pool` is `grpc`, `http`, `kafka`, `console` or `streams`: see the "
    "[limits](limits.md#memory-of-an-extension).",
    "afdg_group_lag_records": "Every extension reports it, for the groups with the "
    "[largest lag](limits.md#consumer-groups).",
    "afdg_node_turn_seconds": "Clients' read-only calls are not included.",
    "afdg_partition_limit_bytes": "Only if the topic has a `bytes_max`.",
    "afdg_port_connections": "`port` is `health`, `servers` or `clients`.",
    "afdg_region_longest_hold_seconds": "Take its maximum, not its sum. Each new leader counts from 0.",
    "afdg_region_refused_messages": "Each new leader counts from 0.",
    "afdg_reload_is_failing": "`of` is `tls_certificates`, `tokens`, `jwt_keys` or `deploy_keys`.",
    "afdg_replica_memory_bytes": "`of` is `rows` or `log`. The setting `checkpoints.memory_bytes` limits "
    "the sum.",
    "afdg_server_refusals": "`reason` is `TLS_HANDSHAKE` or `NOT_A_PEER`.",
    "afdg_stored_bytes": "`of` is `rows` or `file`.",
    "afdg_subscription_lag_records": "Also while the subscription is paused.",
    "afdg_subscription_records": "`result` is `delivered`, `skipped` or `undecodable`.",
    "afdg_worker_memory_bytes": "Only on Linux.",
    "afdg_worker_processes": "The series of the node's own files lack `app` and `release`, in all these "
    "metrics.",
    "afdg_worker_ends": "`cause` is `exit`, `hang` or `memory`, or `retired` if the node no longer needed "
    "the worker.",
}
# The title of each section, its introduction, and a pattern for its metrics' files and names. The last
# matching section gets a metric. cli/tests/afdg/processes/metrics.rs reads the page up to "Partitions".
SECTIONS = [
    ("All servers", "", "crates/runtime/"),
    ("Catalog servers and region nodes", "", "crates/replication/"),
    ("Catalog servers", "", "catalog/"),
    ("Region nodes", "", "region-node/"),
    (
        "Regions",
        "Every node with a replica of a region reports `afdg_region_leads`, which needs a majority's "
        "confirmation within the last 2 s. Only the leader reports the other metrics, so you can sum them "
        "over all nodes. If the leader can't determine them within 2 s, the scrape lacks them for this "
        "region.",
        ".* afdg_region_",
    ),
    ("Extensions", "", "extension/"),
    (
        "Partitions",
        "The leader of a partition's region reports these, once the partition has had a record.",
        "region-node/src/topics/partitions/",
    ),
    (
        "Subscriptions",
        "Each region node reports these for the partitions whose regions it leads, so sum them over all "
        "nodes.",
        "region-node/src/topics/subscriptions/",
    ),
    ("Workers", "Only region nodes with agents in Python or TypeScript report these.", "program/"),
    ("Kafka clients", "Each appears on an extension once it has counted something.", "extension/src/kafka/"),
]
INTRODUCTION = """
All servers serve metrics for Prometheus at `/metrics` on [`health_listen`](settings.md#all-servers). \
[Monitoring](../operate/monitoring.md) describes the dashboard and the alerts, which need the same label \
`job` for all servers of a grid.

Metrics contain the names of agent types, topics and consumer groups. By default, everyone who reaches the \
port can read them. If `metrics_token` is set, `/metrics` needs the header `Authorization: Bearer TOKEN`, \
which Prometheus sends with the setting `authorization` of a scrape configuration. Give Prometheus the \
token first: servers without one ignore the header. Health checks never need it.
"""


@dataclass(frozen=True)
class Metric:
    file: str
    name: str
    kind: str
    labels: list[str]
    help: str


def generate() -> str:
    paths = [path.relative_to(ROOT) for folder in FOLDERS for path in (ROOT / folder).rglob("*.rs")]
    files = sorted(path.as_posix() for path in paths if not {"tests", "tests.rs"} & set(path.parts))
    metrics = [metric for file in files if file != NOT_METRICS for metric in of_file(file)]
    require_same([metric.name for metric in metrics if metric.name in REGISTERED], REGISTERED, __file__)
    unknown = NOTES.keys() - {metric.name for metric in metrics}
    require(not unknown, f"{__file__} has notes on metrics that don't exist: {sorted(unknown)}")

    blocks = [INTRODUCTION]
    for title, introduction, _ in SECTIONS:
        rows = [row(metric) for metric in metrics if section(metric) == title]
        blocks += [f"## {title}", introduction, table(["metric", "kind", "labels", "meaning"], rows)]
    return page("Metrics", "the names and help texts in the servers' code", *blocks)


def of_file(file: str) -> Iterator[Metric]:
    text = read(file)
    found = list(REGISTRATION.finditer(text))
    unparsed = set(re.findall(r'"(afdg_\w+)"', text)) - {one[2] for one in found}
    require(not unparsed, f"{file}: can't parse the registration of {sorted(unparsed)}")
    end = 0
    for one in found:
        function, name, literal, label, label_constant = one.groups()
        helps = [literal] if literal else re.findall(rf"let help =\s+{STRING};", text[end : one.start()])
        require(helps and helps[-1], f"{file}: {name} has no help text")
        end = one.end()
        match function:
            case "put_gauge":
                kind, labels = "gauge", []
            case "put_gauges" if label or label_constant:
                kind, labels = "gauge", [label or constants(file)[label_constant].expression.strip('"')]
            case "" if file in TABLE_LABELS and name not in REGISTERED:
                kind, labels = "gauge", TABLE_LABELS[file].split()
            case "register" | "" if name in REGISTERED:
                kind, *labels = REGISTERED[name].split()
            case _:
                raise SourceError(
                    f"{file}: the kind and labels of {name} are unknown; add them to {__file__}"
                )
        require(all(f'"{label}"' in text for label in labels), f"{file} lacks a label of {name}: {labels}")
        yield Metric(file, name, kind, labels, unquote(helps[-1]))


def section(metric: Metric) -> str:
    titles = [title for title, _, pattern in SECTIONS if re.match(pattern, f"{metric.file} {metric.name}")]
    require(titles, f"{__file__} has no section for {metric.name}")
    return titles[-1]


def row(metric: Metric) -> tuple[str, ...]:
    name = metric.name + ("_total" if metric.kind == "counter" else "")
    meaning = f"{sentence(metric.help)} {NOTES.get(metric.name, '')}".strip()
    return code(name), metric.kind, code(*metric.labels), meaning
