// The log lines of all handlers, of a type or of an agent.

import { wholeAgent } from "../api.js";
import { panel } from "../live.js";
import { logLines } from "../logs.js";
import { filterForm, typeChoice } from "../widgets.js";

export function logsPage({ type, agent }) {
  return [
    filterForm("logs", { type, agent }, { type: typeChoice(type), agent: "Agent, or a key of this type" }),
    panel("Log lines", () => logLines({ type, agent: wholeAgent(type, agent) })),
  ];
}
