// The log lines of all handlers, of a type, of an agent or of an app.

import { wholeAgent } from "../api.js";
import { panel } from "../live.js";
import { logLines } from "../logs.js";
import { filterForm, typeChoice } from "../widgets.js";

export function logsPage({ type, agent, app }) {
  const labels = { type: typeChoice(type), agent: "Agent, or a key of this type", app: "App" };
  return [
    filterForm("logs", { type, agent, app }, labels),
    panel("Log lines", () => logLines({ type, agent: wholeAgent(type, agent), app })),
  ];
}
