// One agent: its turn, queue, data and recent messages.

import { read, splitAgent } from "../api.js";
import { callCard } from "../call.js";
import { h } from "../dom.js";
import { count, duration, plural } from "../format.js";
import { panel, refresh } from "../live.js";
import {
  agentLink,
  badge,
  button,
  columns,
  decoded,
  detail,
  empty,
  failure,
  figures,
  json,
  link,
  messageId,
  muted,
  notice,
  sender,
  table,
  timeOf,
  withDecoded,
} from "../widgets.js";
import { waitedCalls } from "./waits.js";

const TONES = { running: "good", calling: "warn", stuck: "bad" };
const ITEMS_DEFAULT = 20;
/** The limit of `InspectAgent`. */
const ITEMS_MAX = 1_000;

export function agentPage({ agent }) {
  const { type, key } = splitAgent(agent);
  let itemsMax = ITEMS_DEFAULT;
  const inspect = () => read("Agents/InspectAgent", { agent, items_max: itemsMax });
  function showMore() {
    itemsMax = ITEMS_MAX;
    refresh();
  }
  const panels = [
    panel("Now", async () => activity(await inspect())),
    panel("Entities", async () => entityTable(await inspect(), itemsMax < ITEMS_MAX && showMore)),
    panel("Recent messages", () => history(agent)),
  ];
  return [
    h(
      "div",
      { class: "links" },
      link("All agents of this type", "type", { type }),
      link("Its dead letters", "dead-letters", { agent }),
    ),
    columns(panels, callCard(type, key)),
  ];
}

function activity(state) {
  const { agent } = state;
  return [
    figures({
      State: badge(state.activity, TONES[state.activity]),
      Queued: count(state.waiting),
      "Pending sends": [
        count(state.sends),
        state.next_due_ms !== "0" && detail("next: ", timeOf(state.next_due_ms)),
      ],
      Schedules: link(count(state.schedules), "schedules", { agent }),
      Region: state.region,
      Leader: state.leader_name || muted("unknown"),
    }),
    state.activity === "stuck" &&
      notice("bad", "A turn can't finish. ", link("Retry or end it.", "dead-letters", { agent })),
    messageTable(state.turn ? [state.turn] : [], "Current turn", {
      Running: (turn) => duration(turn.running_ms),
      "Waits for": waitedCalls,
    }),
    messageTable(state.next, "Next in the queue", { Kind: (message) => (message.sent ? "send" : "call") }),
    table(
      state.promises,
      { key: (promise) => promise.id },
      {
        "Open promise": (promise) => [json(JSON.stringify(promise.id)), messageId(promise.message_id)],
        "Times out": ({ until_ms }) => (until_ms === "0" ? muted("not awaited yet") : timeOf(until_ms)),
      },
    ),
    messageTable(state.failing, "Failing send", {
      To: (send) => agentLink(send.receiver),
      Attempts: (send) => [send.attempts, send.due_ms !== "0" && detail("next: ", timeOf(send.due_ms))],
      "Last error": (send) => failure(send.reason, send.error),
    }),
  ];
}

function messageTable(messages, title, cells) {
  return table(messages, { key: (message) => message.message_id }, { [title]: messageCell, ...cells });
}

function messageCell(message) {
  return [
    h("strong", {}, message.method),
    muted(" from "),
    sender(message.sender),
    messageId(message.message_id),
  ];
}

function entityTable({ entities }, showMore) {
  function content({ items_json, length }) {
    const shown = JSON.parse(items_json).length;
    const isCut = shown < Number(length);
    return [
      json(shown === 1 && !isCut ? items_json.slice(1, -1) : items_json),
      isCut && detail(`The first ${plural(shown, "item")}. `, showMore && button("Show more", showMore)),
    ];
  }
  return table(
    entities,
    { key: (entity) => entity.key, none: "This agent has no data." },
    {
      Entity: (entity) => h("strong", {}, entity.key),
      Items: (entity) => count(entity.length),
      Content: content,
    },
  );
}

async function history(agent) {
  const { messages, is_off, since_ms } = await read("Agents/ListHistory", { agent });
  if (is_off) return empty("The history is turned off for this agent type.");
  const rows = await withDecoded(
    messages,
    ({ method, response }) => response !== undefined && decoded(agent, method, "response", response),
  );
  return table(
    rows,
    {
      key: (row) => `${row.message_id} ${row.at_ms} ${row.duration_us}`,
      none: ["No recent messages. The region's leader knows none from before ", timeOf(since_ms), "."],
    },
    {
      Time: (row) => [timeOf(row.at_ms), detail(duration(row.duration_us / 1_000))],
      Message: messageCell,
      Result: (row) =>
        row.reason
          ? failure(row.reason, row.error)
          : [badge("OK", "good"), row.decoded || muted("response not available")],
    },
  );
}
