// The lists of unfinished messages and of finished workflows, and the search for one message.

import { wholeAgent } from "../api.js";
import { h } from "../dom.js";
import { finishedPanel, messagesPanel, UNFINISHED } from "../messages.js";
import { card, choice, columns, detail, filterForm, form, href, labelled, typeChoice } from "../widgets.js";

const ID_PATTERN = String.raw`\s*(-?[0-9a-fA-F]){32}\s*`;
const RESULTS = ["succeeded", "failed"];

export function messagesPage({ type, agent, state, day }) {
  const states = [["", "All states"], ...[...UNFINISHED, ...RESULTS].map((name) => [name, name])];
  const fields = {
    type: typeChoice(type),
    agent: "Agent, or a key of this type",
    state: choice("State", "state", states, state),
    day: labelled("Ended on", h("input", { name: "day", type: "date", value: day ?? "" })),
  };
  const filter = { type, agent: wholeAgent(type, agent) };
  return [
    filterForm("messages", { type, agent, state, day }, fields),
    !day && !RESULTS.includes(state) && messagesPanel({ ...filter, state }),
    !UNFINISHED.includes(state) && finishedPanel({ ...filter, result: state, day }),
    card(
      "Find a message",
      columns(keyForm(wholeAgent(type, agent)), idForm()),
      detail("Also finds messages that have ended, as long as the grid remembers them."),
    ),
  ];
}

function idForm() {
  const open = ({ id }) => location.assign(href("message", { message: id.trim() }));
  const input = h("input", { name: "id", required: true, pattern: ID_PATTERN, title: "An id like a UUID" });
  return form({ class: "row" }, open, labelled("Message id", input), h("button", {}, "Find by id"));
}

function keyForm(value) {
  const open = ({ agent, key, caller }) =>
    location.assign(href("message", { message: key, agent, by: "key", caller: caller.trim() }));
  const receiver = { name: "agent", value, required: true, placeholder: "TYPE/KEY", pattern: "[^\\/]+\\/.+" };
  return form(
    { class: "row" },
    open,
    labelled("Receiver", h("input", receiver)),
    labelled("Idempotency key", h("input", { name: "key", required: true })),
    labelled("Caller, if not you", h("input", { name: "caller", placeholder: "jwt:ann" })),
    h("button", {}, "Find by key"),
  );
}
