// The list of agent types, and the page of one type.

import { listTypes, splitAgent } from "../api.js";
import { callCard } from "../call.js";
import { h } from "../dom.js";
import { indexesPanel, searchPanel } from "../indexes.js";
import { pagedPanel, panel, RARELY_MS } from "../live.js";
import {
  badge,
  columns,
  detail,
  filterForm,
  form,
  href,
  labelled,
  link,
  table,
  withVisibleSpaces,
} from "../widgets.js";

export function typesPage() {
  return [
    openForm("", "Find an agent", { placeholder: "TYPE/KEY", pattern: "[^\\/]+\\/.+" }),
    panel("Agent types", typeTable, RARELY_MS),
  ];
}

/** With `where`, lists only the agents that meet this condition. */
export function typePage({ type, where }) {
  const list = {
    method: "Agents/ListAgents",
    request: { type },
    field: "agents",
    none: "No agent of this type has data yet. Call a method to create one.",
  };
  const entry = (agent) =>
    h("li", { "data-key": agent }, link(withVisibleSpaces(splitAgent(agent).key), "agent", { agent }));
  const keys = (page) => h("ul", { class: "keys" }, page.map(entry));
  const agents = where ? searchPanel(type, where) : pagedPanel("Agents with data", list, keys);
  return [
    openForm(`${type}/`, "Find an agent", { placeholder: "KEY" }),
    filterForm("type", { type, where }, { where: "Condition, such as order.total >= 100" }),
    columns([agents, indexesPanel(type)], callCard(type)),
  ];
}

async function typeTable() {
  return table(
    await listTypes(),
    { key: (type) => type.name, none: "There are no agent types that you may see." },
    {
      Type: ({ name }) => link(name, "type", { type: name }),
      Methods: ({ methods }) => methods.map(({ name }) => badge(name)),
      Versions: ({ versions }) =>
        versions.map(({ number, nodes }) => detail(`${number} on ${nodes.join(", ")}`)),
    },
  );
}

function openForm(prefix, label, attributes) {
  const open = ({ text }) => location.assign(href("agent", { agent: prefix + text }));
  const input = labelled(label, h("input", { name: "text", required: true, ...attributes }));
  return form({ class: "row", role: "search" }, open, input, h("button", {}, "Open"));
}
