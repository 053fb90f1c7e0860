"""docs/reference/errors.md, from the doc comments of `Reason`."""

import re

from reference.markdown import code, page, source_link, table
from reference.sources import items, read, require, require_same

REASONS = "crates/types/src/call_error.rs"
RETRY = {"Never": "no", "Same": "yes", "Elsewhere": "yes", "Unknown": "same key"}
INTRODUCTION = """
An error's reason is in the gRPC status details, as `google.rpc.ErrorInfo`. The grid's own reasons have the \
domain `afdg`. [Errors and retries](../clients/errors.md) explains what a client should do.

| retry | meaning |
| --- | --- |
| no | The same request fails in the same way until its cause is removed. |
| yes | This attempt had no effect, and a later one may succeed. |
| same key | The message may have taken effect. Repeat it with the same idempotency key to get its outcome. |

An error without such details comes from the gRPC library, for example when the client's own deadline passes \
first. Its outcome is unknown, as with "same key".
"""
# The title of each section, its introduction, and its reasons.
SECTIONS = [
    (
        "Invalid requests",
        "",
        "UNKNOWN_TYPE UNKNOWN_METHOD KEY_MISSING KEY_MALFORMED REQUEST_MALFORMED MESSAGE_TOO_LARGE ID_REUSED "
        "ID_EXPIRED REPLY_ERASED NOT_FOUND INVALID_REQUEST",
    ),
    ("Access", "", "NOT_AUTHENTICATED ACCESS_DENIED"),
    (
        "Deadlines, load and availability",
        "",
        "DEADLINE_EXCEEDED DEADLINE_OUTCOME_UNKNOWN OUTCOME_UNKNOWN OVERLOADED DISK_FULL PAUSED NO_LEADER "
        "NOT_READY CLOCKS_APART",
    ),
    (
        "Failed handlers",
        "A failed turn does not change its own agent. If it has called other agents, their changes remain: "
        "see [stuck turns](../agents/messages.md#stuck-turns).",
        "HANDLER_PANICKED HANDLER_TIMED_OUT HANDLER_CRASHED TURN_TOO_LARGE ITEM_UNREADABLE ITEM_UNWRITABLE",
    ),
    (
        "Stuck, cancelled and expired messages",
        "",
        "TURN_STUCK AGENT_STUCK TURN_ABANDONED MESSAGE_CANCELLED CALL_CANCELLED SEND_EXPIRED",
    ),
    (
        "Calls between agents",
        "See [deadlocks and re-entrancy](../agents/concurrency.md), and "
        "[transactions](../agents/transactions.md#conflicts).",
        "CALL_CYCLE CALL_CHAIN_TOO_LONG REENTRANT_CONFLICT REENTRANT_CALL TRANSACTION_CONFLICT",
    ),
    (
        "Topics",
        "",
        "UNKNOWN_TOPIC TOPIC_EXISTS TOPIC_FULL OFFSET_OUT_OF_RANGE SEQUENCE_GAP SEQUENCE_REPEATED "
        "PRODUCER_FENCED",
    ),
    (
        "Servers",
        "If a region's leader fails, the router retries the message at the next leader under the same "
        "message id. So most of these reasons appear in logs and metrics rather than at clients.",
        "NOT_LEADER STALE_ROUTE UNREACHABLE DRAINING OUT_OF_ORDER NOT_A_PEER WRONG_CLUSTER INTERNAL",
    ),
]
# Errors of the type `AgentError` that AFDG creates: the reason, a file that contains it, and its meaning.
OF_HANDLERS = [
    ("INDEX_OUT_OF_RANGE", "agent/src/entity.rs", "The entity has no item with this index."),
    (
        "SCHEDULE_MALFORMED",
        "agent/src/schedule.rs",
        "The schedule's name, calendar or zone is invalid, its period or request is beyond a "
        "[limit](limits.md#schedules), or it would never fire.",
    ),
    ("ACTION_TIMED_OUT", "agent/src/action.rs", "The last attempt took too long. It may still take effect."),
    (
        "LIMIT_NOT_SET",
        "region-node/src/named_limits/session.rs",
        "The action's [named limit](../agents/named-limits.md) does not exist.",
    ),
    (
        "LIMIT_INVALID",
        "agent/src/action.rs",
        "The limit's name is empty or too long, or has control characters or spaces at its ends.",
    ),
    (
        "CHUNK_INVALID",
        "agent/src/output/emitter.rs",
        "The action has emitted a [chunk](../agents/outputs.md) that is too large or can't be encoded.",
    ),
    ("PROMISE_REJECTED", "crates/types/src/steps.rs", "The promise was rejected."),
    ("PROMISE_TIMED_OUT", "crates/types/src/steps.rs", "A promise was closed without a result."),
    ("PROMISE_UNREADABLE", "agent/src/promise.rs", "The promise's value can't be decoded."),
    (
        "TOO_MANY_WAITING",
        "region-node/leader/src/suspensions.rs",
        "The region has [no room](limits.md#actions-and-promises) for another suspended message.",
    ),
    (
        "WORKFLOW_TOO_LONG",
        "agent/src/context/steps.rs",
        "The message has [too many steps](../agents/workflows.md#waits), or its journal is too large.",
    ),
    ("SIGNAL_FULL", "agent/src/context/signals.rs", "Too many values wait in the signal."),
    ("AGENT_EXISTS", "agent/src/import.rs", "The agent that is imported has data already."),
    ("CURSOR_MALFORMED", "agent/src/stream/cursor.rs", "The stream needs a number as its cursor."),
    (
        "CURSOR_OUT_OF_RANGE",
        "agent/src/stream/updates.rs",
        "The stream's list or output no longer has the cursor's item, or the list was created again. Start "
        "again without a cursor.",
    ),
    ("CURSOR_INVALID", "agent/src/stream/run.rs", "A streaming handler has returned a forbidden cursor."),
    (
        "CURSOR_REPEATED",
        "agent/src/stream/run.rs",
        "A streaming handler's last message has the cursor that it was given, so the stream can't advance.",
    ),
]
HTTP_CODES = "extension/src/web/failure.rs"
HTTP_NOTES = """
Five statuses are more specific: 404 for an unknown type or method, 405 for another HTTP method, 408 for a \
body that arrives too slowly, 413 for one that is too large, and 415 for another content type or encoding. \
Connect's clients get 501 for another encoding, as their protocol demands. \
An attach whose message has not ended in time gets 409, with the reason `DEADLINE_EXCEEDED`. `Retry-After` \
has the delay before a retry. A Connect stream reports its error in its last frame, and `EventSource` gets \
the event `failure`.
"""


def generate() -> str:
    rows = {}
    for doc, reason, status, retry in items(REASONS, "reasons!", r'\w+ = "(\w+)", (\w+), (\w+);'):
        require(doc, f"{REASONS}: {reason} has no doc comment")
        rows[reason] = code(reason), code(re.sub(r"\B(?=[A-Z])", "_", status).upper()), RETRY[retry], doc
    require_same(rows, [reason for *_, reasons in SECTIONS for reason in reasons.split()], __file__)
    for reason, file, _ in OF_HANDLERS:
        require(f'"{reason}"' in read(file), f"{file} does not contain {reason}")

    blocks = [INTRODUCTION]
    for title, introduction, reasons in SECTIONS:
        head = ["reason", "gRPC code", "retry", "meaning"]
        blocks += [f"## {title}", introduction, table(head, [rows[reason] for reason in reasons.split()])]
    return page(
        "Errors",
        f"the doc comments in {source_link(REASONS)}",
        *blocks,
        "## Errors of handlers",
        "A handler chooses the code and the reason of its own errors. AFDG creates these errors of the same "
        "kind, which a handler can pass on with `?`:",
        table(["reason", "meaning"], [(code(reason), meaning) for reason, _, meaning in OF_HANDLERS]),
        "A [final refusal](../agents/messages.md#final-refusals) has the detail `final_refusal`.",
        "## HTTP statuses",
        "The [HTTP port](../clients/http.md) names the gRPC code in the error's field `code`, and derives "
        "the status from it:",
        http_statuses(),
        HTTP_NOTES,
    )


def http_statuses() -> str:
    codes: dict[str, list[str]] = {}
    for name, status in re.findall(r'^    \("(\w+)", (\d{3})\),$', read(HTTP_CODES), re.MULTILINE):
        codes.setdefault(status, []).append(name)
    require(codes, f"{HTTP_CODES} has no table of codes")
    return table(["status", "codes"], [(status, code(*names)) for status, names in sorted(codes.items())])
