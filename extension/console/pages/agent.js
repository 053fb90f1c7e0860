// One agent: its unfinished messages, turn, data, history and log lines.

import { read, readRecords, splitAgent } from "../api.js";
import { callCard } from "../call.js";
import { h } from "../dom.js";
import { count, duration, plural } from "../format.js";
import { ifEmpty, PAGE_SIZE, pager, panel, refresh } from "../live.js";
import { logPreview } from "../logs.js";
import { finishedPanel, messagesPanel } from "../messages.js";
import { bytesOf } from "../records.js";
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
  filterForm,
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

const TONES = { running: "good", calling: "warn", held: "warn", waiting: "warn", stuck: "bad" };
const ENTITIES_PER_PAGE = 100;
/** Items of each entity in the list of entities. */
const ITEMS_MAX = 20;
const MESSAGES_DEFAULT = 10;
/** The limit of `InspectAgent` for messages and entities, and the number of pending sends that it checks. */
const LISTED_MAX = 1_000;

/** With `entity`, shows the items of this entity instead of all entities that start with `prefix`. */
export function agentPage({ agent, prefix, entity }) {
  const { type, key } = splitAgent(agent);
  const data = entity
    ? pager(`Items of ${entity}`, (token) => itemPage(agent, entity, token))
    : [
        filterForm("agent", { agent, prefix }, { prefix: "Entity key starts with" }),
        pager("Entities", (token) => entityPage(agent, prefix, token)),
      ];
  const panels = [
    messagesPanel({ agent }, { size: MESSAGES_DEFAULT }),
    activityPanel(agent),
    data,
    finishedPanel({ agent }, MESSAGES_DEFAULT),
    panel("Recent messages", () => history(agent)),
    logPreview({ agent }),
  ];
  return [
    h(
      "div",
      { class: "links" },
      link("All agents of this type", "type", { type }),
      link("Its dead letters", "dead-letters", { agent }),
      Boolean(entity) && link("Its entities", "agent", { agent }),
    ),
    columns(panels, callCard(type, key)),
  ];
}

function activityPanel(agent) {
  let messages_max = MESSAGES_DEFAULT;
  function showMore() {
    messages_max = LISTED_MAX;
    refresh();
  }
  async function load(promises_token) {
    const request = { agent, messages_max, promises_token, page_size: 1, items_max: 1, without_items: true };
    const state = await read("Agents/InspectAgent", request);
    const more = messages_max < LISTED_MAX && button("Show more", showMore);
    return { content: activity(state, more), next: state.next_promises_token };
  }
  return pager("Now", load, { label: "Promises, page" });
}

/** `more` is the button for longer lists of messages, if they can be longer. */
function activity(state, more) {
  const { agent, turn } = state;
  const unlisted = state.waiting - state.held - state.next.length;
  const isCounted = state.sends < LISTED_MAX;
  const word = state.activity === "idle" && state.suspended > 0 ? "waiting" : state.activity;
  const messageTable = (messages, title, cells) =>
    table(
      messages,
      { key: (message) => message.message_id },
      { [title]: (message) => messageCell({ ...message, agent: message.receiver ?? agent }), ...cells },
    );
  return [
    figures({
      State: [
        badge(word, TONES[word]),
        state.suspended > 0 && detail(plural(state.suspended, "suspended handler")),
      ],
      Queued: count(state.waiting),
      "Pending sends": [
        `${isCounted ? "" : "at least "}${count(state.sends)}`,
        state.next_due_ms !== "0" && detail("next: ", timeOf(state.next_due_ms)),
      ],
      Schedules: link(count(state.schedules), "schedules", { agent }),
      Region: state.region,
      Leader: state.leader_name || muted("unknown"),
    }),
    state.activity === "stuck" &&
      notice("bad", "A turn can't finish. ", link("Retry or end it.", "dead-letters", { agent })),
    messageTable(turn ? [turn] : [], "Current turn", {
      Running: (turn) => duration(turn.running_ms),
      "Waits for": () => [waitedCalls(turn), turn.calls_count > turn.calls.length && more],
    }),
    messageTable(state.next, "Next in the queue", { Kind: (message) => (message.sent ? "send" : "call") }),
    unlisted > 0 && detail(`And ${plural(unlisted, "more message")} in the queue. `, more),
    messageTable(state.failing, "Failing send", {
      To: (send) => agentLink(send.receiver),
      Attempts: (send) => [send.attempts, send.due_ms !== "0" && detail("next: ", timeOf(send.due_ms))],
      "Last error": (send) => failure(send.reason, send.error),
    }),
    state.more_failing && detail("More sends are failing. ", more),
    !isCounted && detail(`Only the first ${count(state.sends)} pending sends were checked for failures.`),
    table(
      state.promises,
      { key: (promise) => promise.id },
      {
        "Open promise": (promise) => [
          Boolean(promise.label) && h("div", {}, h("strong", {}, promise.label)),
          json(JSON.stringify(promise.id)),
          messageId(promise.message_id, agent),
        ],
        "Times out": ({ until_ms }) => (until_ms === "0" ? muted("no deadline") : timeOf(until_ms)),
      },
    ),
  ];
}

function messageCell(message) {
  return [
    h("strong", {}, message.method),
    muted(" from "),
    sender(message.sender),
    messageId(message.message_id, message.agent),
  ];
}

async function entityPage(agent, entity_prefix, page_token) {
  const request = { agent, entity_prefix, page_token, page_size: ENTITIES_PER_PAGE, items_max: ITEMS_MAX };
  const { entities, next_page_token: next } = await read("Agents/InspectAgent", request);
  function items({ key, items_json, length }) {
    const shown = JSON.parse(items_json).length;
    const isCut = shown < Number(length);
    return [
      json(shown === 1 && !isCut ? items_json.slice(1, -1) : items_json),
      isCut &&
        detail(`The first ${plural(shown, "item")}. `, link("Show all", "agent", { agent, entity: key })),
    ];
  }
  const none = entity_prefix ? "No entity matches." : "This agent has no data.";
  const content = [
    table(
      entities,
      { key: (entity) => entity.key, none: ifEmpty(none, page_token, next) },
      {
        Entity: (entity) => h("strong", {}, entity.key),
        Items: (entity) => count(entity.length),
        Content: items,
      },
    ),
  ];
  return { content, next };
}

async function itemPage(agent, entity, token) {
  const request = { entity: { agent, entity }, offset: token || "0", records_max: PAGE_SIZE };
  const page = await readRecords(request).catch((error) => {
    // The entity has become shorter since the page was turned.
    if (error.reason === "OFFSET_OUT_OF_RANGE") return { records: [] };
    throw error;
  });
  const next = page.next_offset !== page.end_offset && page.next_offset;
  const text = (base64) => new TextDecoder().decode(bytesOf(base64));
  const content = table(
    page.records,
    { key: (record) => record.offset, none: ifEmpty("This entity has no items.", token, next) },
    { Index: (record) => count(record.offset), Item: (record) => json(text(record.value)) },
  );
  return { content, next };
}

async function history(agent) {
  const { messages, is_off, since_ms } = await read("Agents/ListHistory", { agent });
  if (is_off) return empty("The history is turned off for this agent type.");
  const rows = await withDecoded(
    messages,
    ({ method, response }) => response !== undefined && decoded(agent, method, "response", response),
  );
  const list = table(
    rows,
    {
      key: (row) => `${row.message_id} ${row.at_ms} ${row.duration_us}`,
      none: ["The history is empty. The region's leader knows no turns from before ", timeOf(since_ms), "."],
    },
    {
      Time: (row) => [timeOf(row.at_ms), detail(duration(row.duration_us / 1_000))],
      Message: messageCell,
      Result: resultOf,
    },
  );
  return [list, rows.length > 0 && detail("Only the latest messages are kept.")];
}

function resultOf(row) {
  if (row.reason) return failure(row.reason, row.error);
  if (row.suspended) return [badge("suspended", "warn"), muted("this turn ended with a wait")];
  return [badge("OK", "good"), row.decoded || muted("response not available")];
}
