// The turns, calls, actions and waits of one message, on a common time axis.

import { h, svg } from "./dom.js";
import { duration, plural } from "./format.js";
import { deadline, stateOf, UNFINISHED } from "./messages.js";
import {
  agentLink,
  badge,
  decoded,
  detail,
  failure,
  json,
  messageId,
  muted,
  notice,
  table,
  timeOf,
  withDecoded,
} from "./widgets.js";

/** The words for the events that only hand something over. The others succeed with `OK`. */
const SUCCESSES = { send: "sent", publish: "published", promise: "created", completion: "accepted" };

/** Returns the timeline of a response of `DescribeMessage`. */
export async function timeline({ message, events, events_omitted, is_partial }) {
  const isUnfinished = UNFINISHED.includes(stateOf(message));
  const rows = await withDecoded(
    events.map((event, index) => ({ ...event, index, ...spanOf(event, isUnfinished) })),
    ({ agent, name, response }) => response !== undefined && decoded(agent, name, "response", response),
  );
  const first = Math.min(...rows.map((row) => row.start));
  const totalMs = Math.max(...rows.map((row) => row.end)) - first;
  const none = isUnfinished && !is_partial ? "Nothing has happened yet." : "No events are known.";
  const cells = {
    Event: nameOf,
    Start: (row) => [timeOf(row.start), detail(`+${duration(row.start - first)}`)],
    Duration: (row) => [bar(row, first, totalMs || 1), lengthOf(row)],
    Result: resultOf,
  };
  return [
    is_partial && notice("plain", "Events may be missing: only a leader's memory has held them."),
    h("div", { class: "timeline" }, table(rows, { key: (row) => row.index, none }, cells)),
    events_omitted > 0 && detail(`${plural(events_omitted, "event")} of this long timeline are not kept.`),
  ];
}

/** Returns an event's times as numbers. The clocks of the servers and of the browser can differ. */
function spanOf({ started_ms, ended_ms }, isUnfinished) {
  const start = Number(started_ms);
  const isOpen = ended_ms === "0" && isUnfinished;
  return { start, end: Math.max(start, isOpen ? Date.now() : Number(ended_ms)), isOpen };
}

function nameOf(event) {
  const { kind, name, agent, message_id, caller } = event;
  return [
    badge(kind),
    h("strong", {}, name),
    agent !== "" && [muted(" to "), agentLink(agent)],
    Boolean(caller) && [muted(" from "), caller],
    repetitions(event),
    messageId(message_id, agent),
  ];
}

function repetitions({ kind, attempts, folded }) {
  if (kind === "retry") return muted(` ${plural(attempts, "failure")}`);
  if (attempts <= 1) return false;
  if (kind === "completion") return muted(` ${attempts} times`);
  if (kind !== "turn") return muted(` ${plural(attempts, "attempt")}`);
  return muted(folded > 0 ? ` attempts ${attempts - folded} to ${attempts}` : ` attempt ${attempts}`);
}

function bar({ start, end, isOpen, reason }, first, totalMs) {
  const x = (ms) => `${(100 * (ms - first)) / totalMs}%`;
  const line = (tone, x1, x2) => svg("line", { class: tone, x1, x2, y1: "50%", y2: "50%" });
  return svg(
    "svg",
    { class: "bar", "aria-hidden": "true" },
    line("track", "0%", "100%"),
    line(reason ? "bad" : isOpen ? "warn" : "accent", x(start), x(end)),
  );
}

function lengthOf({ kind, start, end, ended_ms, isOpen, until_ms, is_repeated }) {
  const length = end > start ? duration(end - start) : "under 1\u00a0ms";
  return detail(
    isOpen ? `${length} so far` : ended_ms === "0" ? "unknown" : length,
    until_ms !== "0" && kind !== "retry" && [kind === "send" ? ", due " : ", deadline ", deadline(until_ms)],
    is_repeated && ", repeated from its record",
  );
}

function resultOf(event) {
  if (event.ended_ms === "0") return event.isOpen ? badge("in progress", "warn") : muted("none");
  if (event.reason) return failure(event.reason, event.text);
  return [
    badge(SUCCESSES[event.kind] ?? "OK", "good"),
    event.text !== "" && `${event.text} `,
    event.result_json !== "" && json(event.result_json),
    event.decoded,
  ];
}
