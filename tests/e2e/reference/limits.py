"""docs/reference/limits.md, from the constants of the limits and their doc comments."""

import re
from dataclasses import dataclass

from reference.markdown import code, link, page, quantity, sentence, source_link, table
from reference.sources import LIMITS, constants, evaluate, facts, read, require, require_same

OF_TYPES = "crates/types/src/type_limits.rs"
CATALOG = "catalog/machine/src/limits.rs"
EXTENSION = "extension/src/config.rs"
GROUPS = "crates/groups/src/limits.rs"
KAFKA = "extension/src/kafka/limits.rs"
MEMORY = "extension/src/memory"
OPEN_FILES = "crates/runtime/src/open_files/mod.rs"
READS = "extension/src/topics/read.rs"
SNAPSHOTS = "region-node/src/transfer/snapshots/mod.rs"
STREAMS = "extension/src/streams/mod.rs"
SUBSCRIPTIONS = "crates/types/src/subscriptions.rs"
TOPICS = "crates/types/src/topics.rs"


@dataclass(frozen=True)
class Limit:
    file: str
    name: str
    # Replaces a doc comment that is clear only in its file. A leading `+` appends to the comment instead.
    text: str = ""


@dataclass(frozen=True)
class Section:
    title: str
    limits: list[Limit]
    # Follows the table. `{EXPRESSION}` stands for a value that is computed from the constants in `LIMITS`.
    notes: str = ""


def of(file: str, names: str = "", **texts: str) -> list[Limit]:
    return [Limit(file, name) for name in names.split()] + [Limit(file, *item) for item in texts.items()]


SECTIONS = [
    Section(
        "Requests",
        of(LIMITS, MESSAGE_BYTES_MAX="Largest request or response of an agent.")
        + of(
            LIMITS,
            "AGENT_TYPE_BYTES_MAX AGENT_KEY_BYTES_MAX METHOD_BYTES_MAX IDEMPOTENCY_KEY_BYTES_MAX "
            "IDENTITY_BYTES_MAX METADATA_ENTRIES_MAX METADATA_BYTES_MAX CLAIMS_BYTES_MAX "
            "CALL_TIMEOUT_MS_DEFAULT CALL_TIMEOUT_MS_MAX STALENESS_MS_MAX",
            ROUTER_ID_KEPT_MS="Time for which the result of a message without an idempotency key is kept. "
            "Default of the [cluster setting](settings.md#cluster-settings) `router_ids_kept_s`.",
            LASTING_ID_KEPT_MS="Time for which idempotency keys and the ids of messages between agents are "
            "kept after their last use. Default of the cluster setting `ids_kept_s`.",
            GRPC_MESSAGE_BYTES_MAX="Largest gRPC message sent to clients: 4 MiB less its frame, since client "
            "libraries reject larger ones by default. Results of a `CallMany` that don't fit are available "
            "through `Attach`.",
        ),
    ),
    Section(
        "Many calls at once",
        of(LIMITS, "CALL_MANY_CALLS_MAX")
        + of(EXTENSION, "CALL_MANY_PARALLEL_DEFAULT CALL_MANY_PARALLEL_MAX")
        + of(LIMITS, "PIPE_IN_FLIGHT_CALLS_MAX")
        + of(EXTENSION, "SCATTER_PARALLEL_DEFAULT SCATTER_PARALLEL_MAX")
        + of(LIMITS, "SCATTER_REGION_PARALLEL_MAX SCATTER_WINDOW_AGENTS_MAX")
        + of(EXTENSION, SCATTERS_MAX="Maximum number of scatters that one extension runs at the same time."),
    ),
    Section(
        "Data and turns",
        of(
            LIMITS,
            "ENTITY_KEY_BYTES_MAX EXPIRE_AFTER_MS_MIN",
            ITEM_BYTES_MAX="Largest item of an entity: a value or a list item.",
        )
        + of("agent/src/context/entities.rs", "ENTITIES_LISTED_MAX")
        + of(
            LIMITS,
            "TURN_MS_MAX TURN_EFFECT_BYTES_MAX TURN_CALLS_MAX TURN_CALLS_PARALLEL_MAX CALL_CHAIN_AGENTS_MAX "
            "TURN_CALLS_KEPT_MAX TURN_ANSWERS_KEPT_BYTES_MAX STUCK_ERROR_BYTES_MAX",
        )
        + of("agent/src/error.rs", "REFUSAL_MESSAGE_BYTES_MAX REFUSAL_METADATA_BYTES_MAX"),
        "A turn can send, schedule and publish another {TURN_EFFECT_BYTES_MAX}. All of its effects and its "
        "response together have at most {TURN_EFFECT_BYTES_MAX + MESSAGE_BYTES_MAX}. Operators can change "
        "some of these limits [for a type](#limits-of-an-agent-type).",
    ),
    Section(
        "Transactions",
        of(
            LIMITS,
            "TRANSACTION_CALLS_MAX TRANSACTION_EFFECT_BYTES_MAX TRANSACTION_ATTEMPT_MS_MAX "
            "TRANSACTION_RETRY_MS_MAX",
        ),
    ),
    Section(
        "Sends",
        of(
            LIMITS,
            "SEND_DELAY_MS_MAX SEND_ATTEMPTS_MAX SEND_RETRY_MS_MIN SEND_RETRY_MS_MAX "
            "REGION_INBOX_MESSAGES_MAX REGION_INBOX_BYTES_MAX REGION_OUTBOX_MESSAGES_MAX "
            "REGION_OUTBOX_BYTES_MAX REGION_DEAD_LETTERS_MAX REGION_LANES_MAX LANE_IN_FLIGHT_MESSAGES_MAX",
        ),
        "A full inbox refuses sends. If one type has filled its half of an inbox or outbox, only messages "
        "to that type are refused. A type's [options](grpc.md#afdgagentoptions) change the attempts and the "
        "backoff.",
    ),
    Section(
        "Load",
        of(
            LIMITS,
            "REGION_IN_FLIGHT_MESSAGES_MAX REGION_IN_FLIGHT_BYTES_MAX NODE_IN_FLIGHT_BYTES_MAX "
            "ROUTER_IN_FLIGHT_MESSAGES_MAX ROUTER_IN_FLIGHT_BYTES_MAX",
            AGENT_MAILBOX_MESSAGES_MAX="Messages that wait for one agent. Default of `mailbox_messages_max`.",
        ),
        "Further messages get `OVERLOADED`. The sizes count requests only. A message's identity and "
        "metadata need up to 2.2 KiB more, besides the claims of its token. With access rules, each caller "
        "gets only a [share](../operate/public.md#shares) of these and other limits.",
    ),
    Section(
        "Memory of an extension",
        of(f"{MEMORY}/sizes.rs", "MEMORY_BYTES_DEFAULT MEMORY_BYTES_MIN")
        + of(
            f"{MEMORY}/account.rs",
            "SMALL_BYTES_MAX",
            REQUEST_OVERHEAD_BYTES="Counted for each request in addition to its messages.",
        )
        + of(f"{MEMORY}/pool.rs", "TRANSFER_TIME_MAX"),
        "Half of [`memory_bytes`](settings.md#extensions) is divided between pools for requests and unread "
        "responses: `grpc`, `streams`, and `http`, `kafka` and `console` if their ports are open. The "
        "[metrics](metrics.md#extensions) show each pool's size and use. The other half is for the program "
        "and its connections, of which each needs about 25 KiB. Add that for connections beyond 10,000.\n\n"
        "In `grpc`, `http` and `console`, large requests may fill half of the pool, and large responses "
        "three quarters. Further requests get `OVERLOADED`, and further responses are replaced by "
        "`OUTCOME_UNKNOWN`. A pool that is more than half full, or has refused something, closes slow "
        "connections until they hold an eighth of it.",
    ),
    Section(
        "Schedules",
        of(
            LIMITS,
            "AGENT_SCHEDULES_MAX REGION_SCHEDULES_MAX TURN_SCHEDULE_CHANGES_MAX SCHEDULE_PERIOD_MS_MIN "
            "SCHEDULE_PERIOD_MS_MAX SCHEDULE_REQUEST_BYTES_MAX SCHEDULE_NAME_BYTES_MAX "
            "SCHEDULE_CRON_BYTES_MAX SCHEDULE_ZONE_BYTES_MAX SCHEDULE_LATE_MS_MAX",
        ),
        "With too many schedules, the turn fails with `TURN_TOO_LARGE`. A period or request beyond its "
        "limit is `SCHEDULE_MALFORMED`.",
    ),
    Section(
        "Actions and promises",
        of(
            LIMITS,
            "ACTION_NAME_BYTES_MAX ACTION_MS_MAX PROMISE_NAME_BYTES_MAX WAIT_PROMISES_MAX "
            "STEP_RESULT_BYTES_MAX REJECTION_BYTES_MAX JOURNAL_BYTES_MAX ACTIONS_PARALLEL_MAX "
            "OPEN_WAITS_PROMISES_MAX SIGNAL_VALUES_MAX RESET_COPIES_BYTES_MAX "
            "ACTION_RESOURCE_NAME_BYTES_MAX PERMIT_LEASE_MS",
            MESSAGE_STEPS_MAX="Maximum number of actions, promises and waits of one message.",
            HOLDING_WAIT_MS_MAX="Longest wait or sleep that holds the agent.",
        ),
        "A wait that releases the agent may last {SEND_DELAY_MS_MAX}.\n\n"
        "Each unit of a region has room for {REGION_INBOX_MESSAGES_MAX / 4} suspended messages or "
        "{REGION_INBOX_BYTES_MAX / 4} of one type, and for twice that of all types. Beyond that, "
        "a new promise or a message's first wait returns `TOO_MANY_WAITING`.",
    ),
    Section(
        "Streams",
        of(LIMITS, "CURSOR_BYTES_MAX CHUNK_BYTES_MAX OUTPUT_BYTES_MAX NODE_OUTPUT_BYTES_MAX OUTPUT_KEPT_MS")
        + of("agent/src/stream/updates.rs", "PAGE_ITEMS_MAX PAGE_BYTES_TARGET")
        + of(
            STREAMS,
            "STREAMS_MAX",
            TYPE_RUNS_MAX="Runs of one type's streaming methods that an extension has in progress.",
        )
        + of("extension/src/streams/permits.rs", "RUNS_PER_MESSAGE")
        + of("extension/src/streams/run.rs", AGENT_RUNS_MAX="The same for one agent.")
        + of("extension/src/streams/subscription.rs", "OPEN_TIME_MAX ACCESS_CHECK_EVERY")
        + of(
            "region-node/src/watches/table.rs",
            WATCHES_MAX="Agents that extensions watch on one node, counted for each extension. Further "
            "agents are polled.",
        ),
        "The messages of one run have at most {MESSAGE_BYTES_MAX}. Each run counts as a read-only call "
        "towards the [limits of its type](#limits-of-an-agent-type).\n\n"
        "A quarter of the [pool](#memory-of-an-extension) `streams` is for the requests of open streams, and "
        "the rest for messages that clients have not taken yet. Beyond that, the oldest messages are "
        "dropped, and read again when their clients are ready.",
    ),
    Section(
        "HTTP clients",
        of(EXTENSION, "HTTP_JSON_BYTES_MAX")
        + of(
            "extension/src/response_json.rs",
            JSON_BYTES_MAX="Largest response as JSON.",
            DEPTH_MAX="Maximum nesting of objects in a response.",
        )
        + of(
            EXTENSION,
            "HTTP_INLINE_BYTES_MAX HTTP_CONVERSIONS_MAX HTTP_IDLE_TIME_MAX HTTP_HEARTBEAT_EVERY",
        ),
        "The limits of [requests](#requests) apply to the converted message. Requests may be compressed "
        "with gzip; responses never are. The port accepts up to 18,000 connections, and at most 9/16 of the "
        "open files. Further ones get `OVERLOADED`.",
    ),
    Section(
        "HTTP methods",
        of(LIMITS, "HTTP_BODY_BYTES_DEFAULT HTTP_BODY_BYTES_MAX HTTP_WAIT_MS_DEFAULT")
        + of("extension/src/access.rs", "ROUTE_PER_SECOND_DEFAULT"),
        "See [webhooks](../agents/webhooks.md#details-and-limits).",
    ),
    Section(
        "Topics",
        of(
            TOPICS,
            "TOPICS_MAX TOPIC_PARTITIONS_MAX REGION_PARTITIONS_MAX RECORD_BYTES_MAX",
            TOPIC_NAME_BYTES_MAX="+It consists of letters, digits, `.`, `_` and `-`.",
        )
        + of("crates/records/src/record.rs", "HEADERS_MAX")
        + of(TOPICS, "BATCH_BYTES_MAX")
        + of("crates/records/src/compression.rs", "UNCOMPRESSED_BYTES_MAX")
        + of(TOPICS, "READ_WAIT_MS_MAX", RETAIN_MS_DEFAULT="Default of a topic's `retain_ms`.")
        + of(READS, BYTES_MAX="Largest response of `Read`.", WAITING_MAX="Waiting reads of one extension.")
        + of(
            "extension/src/topics/entity.rs", WAIT_PERMITS="A waiting read of an entity counts as this many."
        )
        + of(
            "region-node/machine/src/table/producers.rs",
            "PRODUCERS_MAX",
            BATCHES_KEPT="Latest batches of a producer whose repeats get their original offset.",
        ),
        "One turn can publish {TURN_CALLS_MAX} events and {TURN_EFFECT_BYTES_MAX}, together with its sends.",
    ),
    Section(
        "Subscriptions",
        of(
            SUBSCRIPTIONS,
            "SUBSCRIPTIONS_MAX DELIVERY_RECORDS_MAX DELIVERY_BYTES_TARGET",
            SUBSCRIPTION_SENDS_MAX="+Partitions with further records for the region wait.",
        )
        + of(
            "region-node/src/topics/subscriptions/active.rs",
            DELIVERIES_MAX="Deliveries in progress on one node. Each holds about 1 MiB.",
            SUBSCRIPTION_DELIVERIES_MAX="Deliveries of one subscription in progress on one node.",
        ),
        "The limits of [sends](#sends) and of the [agent type](#limits-of-an-agent-type) apply to delivered "
        "records. A record whose request exceeds {MESSAGE_BYTES_MAX} is undecodable.",
    ),
    Section(
        "Searches and indexes",
        of(
            "crates/conditions/src/condition.rs",
            "CONDITIONS_MAX",
            CONDITION_BYTES_MAX="Longest condition.",
        )
        + of("extension/src/grpc/find.rs", FINDS_MAX="Requests of `Find` that one extension serves at once.")
        + of(
            "crates/types/src/indexes.rs",
            "INDEXES_MAX TYPE_INDEXES_MAX",
            INDEXED_BYTES_MAX="+Searches still compare whole texts.",
        )
        + of(CATALOG, "INDEX_PATH_BYTES_MAX")
        + of(
            "region-node/machine/src/table/indexes.rs",
            RANGE_ENTRIES_MAX="Agents of one region in a range of several values. A search for a larger "
            "range scans the region.",
        ),
    ),
    Section(
        "Consumer groups",
        of(TOPICS, "REGION_GROUPS_MAX")
        + of(GROUPS, NAME_BYTES_MAX="+A group's name can't contain control characters.")
        + of(
            GROUPS,
            "MEMBERS_MAX PROTOCOLS_MAX SESSION_MS_MIN SESSION_MS_MAX REBALANCE_MS_MAX OFFSETS_MAX "
            "OFFSET_METADATA_BYTES_MAX GROUP_OFFSET_METADATA_BYTES_MAX UNUSED_MS_MAX "
            "UNUSED_WITHOUT_OFFSETS_MS_MAX",
            MEMBER_PAYLOAD_BYTES_MAX="Largest subscription of one member.",
            ASSIGNMENT_BYTES_MAX="Largest assignment of one member.",
            GROUP_PAYLOAD_BYTES_MAX="Total size of the subscriptions of a group, and of its assignments.",
        )
        + of(
            "extension/src/groups/lag.rs",
            REPORTED_GROUPS_MAX="Groups that this metric reports. Those with the largest lag come first.",
        ),
    ),
    Section(
        "Kafka clients",
        of(KAFKA, "FRAME_BYTES_MAX OTHER_FRAME_BYTES_MAX")
        + of(
            "extension/kafka-wire/src/reader.rs",
            ELEMENTS_MAX="Topics, partitions or other elements of a request.",
        )
        + of(
            KAFKA,
            SMALL_FRAME_BYTES_MAX="Largest request of a client to which no access rule applies yet.",
            STRANGER_ELEMENTS_MAX="Elements of a request of such a client.",
            STRANGER_TIME_MAX="Maximum age of the connection of such a client.",
            FETCH_BYTES_MAX="Maximum size of the records that one fetch returns.",
            UNCOUNTED_BYTES_MAX="Most bytes for which a fetch waits.",
        )
        + of(KAFKA, "TRANSFER_TIME_MAX CONTENDED_TRANSFER_TIME_MAX IDLE_TIME_MAX CREATED_TOPICS_MAX"),
        "The limits of [topics](#topics) apply too, also to batches and to the wait of a fetch.\n\n"
        "Producers and consumers have separate parts of the [pool](#memory-of-an-extension) `kafka`, and "
        "wait if theirs is full. A fetch can briefly hold one more batch for each region. There is no quota "
        "for each client, so one with any permission can delay the large requests of others by stalling "
        "connections.",
    ),
    Section(
        "Connections",
        of(
            OPEN_FILES,
            CLIENTS_MAX="Connections of clients to one extension: gRPC, HTTP, Kafka and the console "
            "together.",
            CONNECTIONS_MAX="Connections of other servers to one server.",
            PROBES_MAX="Connections to `health_listen`.",
            LIMIT_WANTED="Limit of open files below which a server warns.",
        )
        + of(
            "crates/runtime/src/open_files/connection.rs",
            GREETING_TIME_MAX="Time after which a connection that sends nothing is closed. If anonymous "
            "callers have any permission, the Kafka port applies its limit for idle connections instead.",
        ),
        "With a low limit of open files, clients get 5/8 of it, other servers 1/4, and health checks 1/8.",
    ),
    Section(
        "Cluster",
        of(CATALOG, "SERVERS_MAX NODES_MAX REGIONS_MAX")
        + of(LIMITS, "REGIONS_DEFAULT")
        + of(CATALOG, "REPLICAS_MAX TYPES_MAX TYPE_METHODS_MAX TYPE_BYTES_MAX TYPES_BYTES_MAX")
        + of(LIMITS, "TYPE_VERSIONS_MAX NODE_NAME_BYTES_MAX CLOCK_SKEW_MS_MAX")
        + of(CATALOG, "PAUSES_MAX QUARANTINES_MAX SUSPECTS_MAX"),
    ),
    Section(
        "Apps",
        of(
            LIMITS,
            "APPS_MAX APP_NAME_BYTES_MAX APP_RELEASES_MAX MANIFEST_BYTES_MAX APPS_BYTES_MAX LAYER_BYTES_MAX "
            "LAYER_UNPACKED_BYTES_MAX DEPLOYMENT_IDLE_MS_MAX",
        ),
    ),
    Section(
        "Administration",
        of(
            "crates/types/src/access.rs",
            RULES_MAX="Maximum number of access rules.",
            RULES_BYTES_MAX="",
            RULE_TEXT_BYTES_MAX="",
            METHODS_MAX="",
        )
        + of(CATALOG, "AUDIT_DAYS_MAX AUDIT_RECORDS_MIN AUDIT_BYTES_MAX ACTOR_BYTES_MAX REASON_BYTES_MAX")
        + of(
            LIMITS,
            "LIST_AUDIT_MAX LIST_AGENTS_MAX LIST_BLOCKED_AGENTS_MAX LIST_DEAD_LETTERS_MAX LIST_SCHEDULES_MAX "
            "LIST_MESSAGES_MAX INSPECT_ITEMS_MAX CANCEL_MESSAGES_MAX SERIES_INTERVAL_MS SERIES_INTERVALS",
        )
        + of(
            "crates/types/src/timeline.rs",
            TIMELINE_EVENTS_MAX="Events in the timeline of a message. The first and the latest are kept.",
            EVENT_RESULT_BYTES_MAX="Largest result or error that a timeline shows for an event.",
        )
        + of(
            "crates/runtime/src/handler_log/ring.rs",
            LINES_MAX="Log lines of handlers that a node keeps. The type with the most loses its oldest.",
        )
        + of("crates/runtime/src/handler_log/filter.rs", "TEXT_BYTES_MAX"),
    ),
    Section(
        "Backups and imports",
        of(
            SNAPSHOTS,
            PAUSE_MAX="Longest time for which a backup keeps regions from committing.",
            PRESERVED_BYTES_MAX="Memory of one node for the old values of rows that change during backups. "
            "If it is not enough, the backup starts again.",
            UNUSED_MAX="A snapshot is deleted when it is unused for this time. Its backup then starts again.",
            SNAPSHOTS_MAX="",
        )
        + of("cli/backup/src/create.rs", ATTEMPTS="Attempts after which a backup fails.")
        + of("cli/backup/src/prune.rs", "RUNNING_MS_MAX")
        + of(LIMITS, "IMPORT_AGENTS_MAX")
        + of("cli/backup/src/agents/objects.rs", "LINE_BYTES_MAX")
        + of("cli/backup/src/agents/parse.rs", BYTES_TARGET="A larger agent is imported in several turns."),
        "A line of an import can nest lists and objects 127 levels deep.",
    ),
    Section(
        "Between servers",
        of(
            LIMITS,
            "FRAME_BYTES_MAX FRAME_BYTES_TARGET ENTRY_TURNS_MAX ENTRY_BYTES_TARGET "
            "REGION_ENTRIES_IN_FLIGHT_MAX SCATTER_PAGE_OUTCOMES_MAX SCATTER_PAGE_BYTES_TARGET "
            "SCHEDULE_FIRINGS_AT_ONCE_MAX",
        ),
    ),
]
# What happens beyond each limit of a type.
BEYOND = {
    "mailbox_messages_max": "`OVERLOADED`",
    "mailbox_bytes_max": "`OVERLOADED`",
    "in_flight_messages_max": "`OVERLOADED`",
    "in_flight_bytes_max": "`OVERLOADED`",
    "turns_concurrent_max": "turns wait for a permit",
    "turns_per_second_max": "`OVERLOADED`",
    "turn_ms_max": "`HANDLER_TIMED_OUT`",
    "turn_memory_bytes_max": "`TURN_TOO_LARGE`",
    "turn_effect_bytes_max": "`TURN_TOO_LARGE`",
    "wait_ms_max": "`OVERLOADED`",
    "send_age_s_max": "a dead letter",
    "history_messages_max": "the oldest is dropped",
    "workflow_history_s_max": "the workflow is deleted",
    "workflow_history_bytes_max": "the oldest is deleted",
}
TYPE_TITLE = "Limits of an agent type"
TYPE_INTRODUCTION = """
Operators can change these limits while the grid runs. Nodes apply a change within about a second. \
Values are plain numbers, in the unit that the limit's name contains.

```sh
afdg type describe bank.v1.Account      # all limits; * marks those that are set
afdg type limit bank.v1.Account turns_per_second_max=500 --reason 'a flood of deposits'
afdg type limit bank.v1.Account turns_per_second_max=default --reason 'the flood is over'
```
"""
TYPE_NOTES = """
For a call from a turn, the limits on the mailbox and on messages in flight are multiplied by the number of \
agents that wait for it, plus one. So a call chain can finish while new calls are refused.
"""


def generate() -> str:
    names = re.findall(r"^pub const (\w+)", read(LIMITS), re.MULTILINE)
    listed = [limit.name for section in SECTIONS for limit in section.limits if limit.file == LIMITS]
    require_same([name for name in names if "FORMAT_VERSION" not in name], listed, __file__)

    blocks = []
    for section in SECTIONS:
        notes = re.sub(r"\{(.+?)\}", lambda found: computed(found[1]), section.notes)
        blocks += [
            f"## {section.title}",
            table(["limit", "value", "constant"], map(row, section.limits)),
            notes,
        ]
    titles = [TYPE_TITLE, *(section.title for section in SECTIONS)]
    return page(
        "Limits",
        f"{source_link(LIMITS)} and the other constants that it links to",
        "Beyond a limit, the caller gets an [error](errors.md) that names it. The limits of an agent type "
        "can be changed. The others are fixed, unless they are called defaults.",
        "A limit *per unit* grows with a region's slots, so splits and merges don't change a cluster's "
        "capacity. A cluster has 64 units, or `bootstrap.regions` if that was set. So each of three regions "
        "has about 21. A smaller region counts as one unit.",
        " · ".join(map(link, titles)),
        f"## {TYPE_TITLE}",
        TYPE_INTRODUCTION,
        of_types(),
        TYPE_NOTES,
        *blocks,
    )


def row(limit: Limit) -> tuple[str, ...]:
    known = constants(limit.file)
    require(limit.name in known, f"{limit.file} has no constant {limit.name}")
    constant = known[limit.name]
    text = f"{constant.doc} {limit.text[1:]}" if limit.text.startswith("+") else limit.text or constant.doc
    require(text, f"{limit.file}: {limit.name} has no doc comment")
    dimension = "ms" if constant.expression.startswith("Duration::") else limit.name
    value = quantity(dimension, evaluate(limit.file, limit.name))
    return text, value, f"[`{limit.name}`](../../{limit.file})"


def computed(expression: str) -> str:
    return quantity(expression.split()[0], evaluate(LIMITS, expression))


def of_types() -> str:
    limits = facts(OF_TYPES)
    require_same([limit.name for limit in limits], BEYOND, __file__)
    rows = [
        (
            code(limit.name),
            quantity(limit.name, limit.default),
            f"{quantity(limit.name, limit.min)} to {quantity(limit.name, limit.max)}",
            sentence(limit.meaning),
            BEYOND[limit.name],
        )
        for limit in limits
    ]
    return table(["limit", "default", "range", "meaning", "beyond it"], rows)
