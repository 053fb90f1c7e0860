// The list of agent types, and the page of one type.

import { agentsForm, agentsPanel } from "../agent-list.js";
import { listTypes } from "../api.js";
import { callCard } from "../call.js";
import { chartsPanel } from "../charts.js";
import { h } from "../dom.js";
import { indexesPanel } from "../indexes.js";
import { panel, RARELY_MS } from "../live.js";
import { logPreview } from "../logs.js";
import { countsPanel } from "../messages.js";
import { badge, columns, detail, form, href, labelled, link, table } from "../widgets.js";

export function typesPage() {
  return [
    openForm("", "Find an agent", { placeholder: "TYPE/KEY", pattern: "[^\\/]+\\/.+" }),
    panel("Agent types", typeTable, RARELY_MS),
  ];
}

/** The other parameters filter and sort the list of agents. */
export function typePage(parameters) {
  const { type } = parameters;
  return [
    openForm(`${type}/`, "Find an agent", { placeholder: "KEY" }),
    agentsForm(parameters),
    columns([agentsPanel(parameters), countsPanel(type), indexesPanel(type)], callCard(type)),
    chartsPanel(type),
    logPreview({ type }, RARELY_MS),
  ];
}

async function typeTable() {
  return table(
    await listTypes(),
    { key: (type) => type.name, none: "There are no agent types that you may see." },
    {
      Type: ({ name }) => link(name, "type", { type: name }),
      Methods: ({ methods }) => methods.map(({ name }) => badge(name)),
      Versions: ({ versions, app, release }) => [
        versions.map(({ number, nodes }) => detail(`${number} on ${nodes.join(", ")}`)),
        release > 0 && detail(link(`release ${release} of ${app}`, "app", { app })),
      ],
    },
  );
}

function openForm(prefix, label, attributes) {
  const open = ({ text }) => location.assign(href("agent", { agent: prefix + text }));
  const input = labelled(label, h("input", { name: "text", required: true, ...attributes }));
  return form({ class: "row", role: "search" }, open, input, h("button", {}, "Open"));
}
