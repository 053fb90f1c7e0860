// Lists of unfinished messages and of finished workflows, and the elements that show a message's state.

import { readPages } from "./api.js";
import { h } from "./dom.js";
import { count, duration, plural } from "./format.js";
import { ifEmpty, PAGE_SIZE, pager, panel, RARELY_MS } from "./live.js";
import {
  agentLink,
  badge,
  detail,
  failure,
  figures,
  link,
  messageId,
  muted,
  sender,
  silentRegions,
  table,
  timeOf,
} from "./widgets.js";

/** The states that `ListMessages` returns. */
export const UNFINISHED = ["waiting", "retrying", "delayed", "queued", "running", "stuck"];
const TONES = {
  running: "good",
  succeeded: "good",
  waiting: "warn",
  retrying: "warn",
  stuck: "bad",
  dead: "bad",
  failed: "bad",
};
const STATE_PREFIX = "MESSAGE_STATE_";
const DUE_LABELS = { waiting: "until", retrying: "next attempt" };
const COUNTED_MAX = 500;
/** The latest time that a `Date` can have. */
const TIME_MS_MAX = 8.64e15;

/** Returns a message's state in lowercase. A state of a newer server is a number. */
export const stateOf = ({ state }) => `${state}`.replace(STATE_PREFIX, "").toLowerCase();
export const stateBadge = (message) => badge(stateOf(message), TONES[stateOf(message)]);
export const deadline = (ms) => (Number(ms) > TIME_MS_MAX ? "the far future" : timeOf(ms));

/** Returns a past time with its age. */
export function since(ms) {
  if (ms === "0") return muted("unknown");
  const ageMs = Date.now() - Number(ms);
  return [timeOf(ms), ageMs >= 1_000 && detail(`${duration(ageMs - (ageMs % 1_000))}\u00a0ago`)];
}

/** Returns what an unfinished message waits for, and until when. */
export function waitsFor(message) {
  const { waits_for, due_ms, name } = message;
  return [
    waits_for,
    due_ms !== "0" && detail(`${DUE_LABELS[stateOf(message)] ?? "due"} `, deadline(due_ms)),
    name !== "" && detail("named ", h("code", {}, name)),
  ];
}

/** Returns a panel with the unfinished messages that match a filter. Each part of the filter is optional. */
export function messagesPanel({ type, agent, state }, { everyMs, size = PAGE_SIZE } = {}) {
  const request = { type, agent, states: state ? [STATE_PREFIX + state.toUpperCase()] : [] };
  const isFiltered = Boolean(state || (type && !agent));
  async function load(token) {
    const { rows, next, silent } = await list(request, token, size);
    const none = isFiltered ? "No unfinished message matches." : "No unfinished messages.";
    const messages = messageTable(rows, silent.length === 0 && ifEmpty(none, token, next), agent);
    return { content: [silentRegions(silent), messages], next };
  }
  return pager("Unfinished messages", load, { everyMs });
}

/** Returns a panel with the finished workflows that match a filter, newest first. Each part of the filter is optional. */
export function finishedPanel({ type, agent, result, day }, size = PAGE_SIZE) {
  const dayMs = Date.parse(`${day}T00:00`);
  const request = {
    type,
    agent,
    ...(result && { state: STATE_PREFIX + result.toUpperCase() }),
    ...(dayMs > 0 && { since_ms: `${dayMs}`, until_ms: `${new Date(dayMs).setHours(24)}` }),
  };
  const cells = {
    ...(!agent && { Agent: (row) => agentLink(row.agent) }),
    Message: (row) => messageCell(row, { ended: row.since_ms }),
    Result: (row) => (row.reason ? failure(row.reason, row.error) : stateBadge(row)),
    Ended: (row) => since(row.since_ms),
  };
  async function load(token) {
    const options = { field: "messages", token, rowsMax: size };
    const { rows, next, silent } = await readPages("Messages/ListFinishedMessages", request, options);
    const none = silent.length === 0 && ifEmpty("No finished workflow is kept.", token, next);
    const messages = table(rows, { key: (row) => `${row.message_id} ${row.since_ms}`, none }, cells);
    return { content: [silentRegions(silent), messages], next };
  }
  return pager("Finished workflows", load, { everyMs: agent ? undefined : RARELY_MS });
}

/** Returns a panel with the number of messages in each state. The numbers lead to the lists. */
export function countsPanel(type) {
  async function load() {
    const { rows, next, silent } = await list({ type }, "", COUNTED_MAX);
    function figure(state) {
      const number = rows.filter((message) => stateOf(message) === state).length;
      const text = `${count(number)}${next ? "+" : ""}`;
      const element = link(text, "messages", type ? { type, state } : { state });
      element.setAttribute("aria-label", `${text} ${state}`);
      return [state[0].toUpperCase() + state.slice(1), element];
    }
    return [
      silentRegions(silent),
      figures(Object.fromEntries(UNFINISHED.map(figure))),
      Boolean(next) && detail(`Counted only the first ${plural(rows.length, "message")}.`),
    ];
  }
  return panel("Unfinished messages", load, RARELY_MS);
}

function list(request, token, rowsMax) {
  return readPages("Messages/ListMessages", request, { field: "messages", token, rowsMax });
}

function messageCell(row, more) {
  return [
    h("strong", {}, row.method),
    row.receiver ? [muted(" to "), agentLink(row.receiver)] : [muted(" from "), sender(row.sender)],
    messageId(row.message_id, row.agent, more),
  ];
}

function messageTable(rows, none, knownAgent) {
  return table(
    rows,
    { key: (row) => row.message_id, none },
    {
      ...(!knownAgent && { Agent: (row) => agentLink(row.agent) }),
      Message: (row) => messageCell(row),
      State: (row) => [stateBadge(row), row.attempts > 0 && detail(plural(row.attempts, "failed attempt"))],
      Since: (row) => since(row.since_ms),
      "Waits for": (row) => [
        waitsFor(row),
        row.reason !== "" && h("div", {}, failure(row.reason, row.error)),
      ],
    },
  );
}
