// Dead letters and stuck turns, which an operator retries or drops.

import { change } from "../api.js";
import { confirmChange } from "../dialogs.js";
import { h } from "../dom.js";
import { plural } from "../format.js";
import { pagedPanel } from "../live.js";
import { showEncodedRecord } from "../records.js";
import {
  agentLink,
  button,
  decoded,
  detail,
  failure,
  filterForm,
  messageId,
  sender,
  table,
  timeOf,
  withDecoded,
} from "../widgets.js";

/** The method of a record that could not be decoded into a request. */
export const RECORD_METHOD = "$record";
const RETRY = { action: "ACTION_RETRY", verb: "Retry", done: "Retried" };
const DROP = { action: "ACTION_DROP", verb: "Drop", done: "Dropped", isDangerous: true };
const KINDS = [
  {
    title: "Dead letters",
    noun: "dead letter",
    stuck: false,
    actions: [
      { ...RETRY, effect: "A retried message is sent again under its id, and takes effect at most once." },
      { ...DROP, effect: "A dropped message is deleted. This can't be undone." },
    ],
  },
  {
    title: "Stuck turns",
    noun: "stuck turn",
    stuck: true,
    actions: [
      { ...RETRY, effect: "A retried turn runs again, with the recorded results of its calls." },
      { ...DROP, effect: "A dropped turn ends with TURN_ABANDONED. Its changes to other agents remain." },
    ],
  },
];

export function deadLettersPage({ type, agent, method, reason }) {
  const filter = { type, agent, method, reason };
  const list = ({ stuck, noun }) => ({
    method: "DeadLetters/ListDeadLetters",
    request: { filter, stuck },
    field: "letters",
    none: `No ${noun}s found.`,
  });
  return [
    filterForm("dead-letters", filter, {
      type: "Agent type",
      agent: "Agent",
      method: "Method",
      reason: "Error",
    }),
    KINDS.map((kind) => pagedPanel(kind.title, list(kind), (letters) => letterTable(kind, letters))),
  ];
}

async function letterTable(kind, letters) {
  const rows = await withDecoded(letters, ({ agent, method, request }) =>
    method === RECORD_METHOD ? showEncodedRecord(agent, request) : decoded(agent, method, "request", request),
  );
  return [
    table(
      rows,
      { key: (row) => row.name },
      {
        Receiver: (row) => [agentLink(row.agent), detail("from ", sender(row.sender))],
        Message: (row) => [
          h("div", {}, nameOf(row)),
          row.decoded,
          position(row),
          messageId(row.message_id, row.agent),
        ],
        Error: (row) => [failure(row.reason, row.error), madeCalls(row)],
        Since: (row) => [timeOf(row.died_ms), !row.stuck && detail(plural(row.attempts, "attempt"))],
        Actions: (row) => h("div", { class: "actions" }, settleButtons(row)),
      },
    ),
    rows.length > 1 && h("footer", { "data-key": "all" }, buttons(kind, rows, ` these ${rows.length}`)),
  ];
}

/** Returns the buttons that retry or drop one dead letter or stuck turn. */
export function settleButtons(letter) {
  const kind = KINDS.find(({ stuck }) => stuck === letter.stuck);
  return buttons(kind, [letter], "");
}

function buttons(kind, letters, suffix) {
  return kind.actions.map((action) => button(action.verb + suffix, () => settle(kind, action, letters)));
}

function nameOf({ method }) {
  return method === RECORD_METHOD ? "Undecodable record" : method;
}

function position({ record }) {
  return record && detail(`${record.topic}, partition ${record.partition}, offset ${record.offset}`);
}

function madeCalls({ calls, more_calls }) {
  return [
    calls.map((call) => detail(`Has called ${call.method} of `, agentLink(call.callee), `: ${call.end}`)),
    more_calls && detail("May have made further calls."),
  ];
}

function settle({ noun }, { action, verb, done, effect, isDangerous }, letters) {
  const subject = letters.length === 1 && h("strong", {}, `${nameOf(letters[0])} to ${letters[0].agent}. `);
  const title = `${verb} ${plural(letters.length, noun)}?`;
  confirmChange({ title, text: [subject, effect], verb, isDangerous }, async (reason) => {
    const names = letters.map(({ name }) => name);
    const { settled } = await change("DeadLetters/SettleDeadLetters", { names, action, reason });
    const gone = names.length - settled;
    return `${done} ${plural(settled, noun)}.${gone > 0 ? ` ${gone} no longer existed.` : ""}`;
  });
}
