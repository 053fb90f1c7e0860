// The busiest agents and regions, and recent errors.

import { read } from "../api.js";
import { h } from "../dom.js";
import { decimal } from "../format.js";
import { panel } from "../live.js";
import {
  agentLink,
  columns,
  failure,
  filterForm,
  messageId,
  silentRegions,
  table,
  timeOf,
} from "../widgets.js";

const ROWS_MAX = 10;

export function activityPage({ type }) {
  const part = (title, render) =>
    panel(title, async () => {
      const activity = await read("Agents/GetActivity", { type, limit: ROWS_MAX });
      return [silentRegions(activity.silent_regions), render(activity)];
    });
  return [
    filterForm("activity", { type }, { type: "Agent type" }),
    columns(part("Busiest agents", agentTable), part("Busiest regions", regionTable)),
    part("Recent errors", errorTable),
  ];
}

function rate({ messages_per_second: value }, [busiest]) {
  return [
    h("progress", { value, max: busiest.messages_per_second || 1, "aria-hidden": "true" }),
    decimal(value),
  ];
}

function agentTable({ agents }) {
  return table(
    agents,
    { key: (row) => row.agent, none: "No agent has handled a message recently." },
    {
      Agent: (row) => agentLink(row.agent),
      Region: (row) => row.region,
      "Messages/s": (row) => rate(row, agents),
    },
  );
}

function regionTable({ regions }) {
  return table(
    regions.slice(0, ROWS_MAX),
    { key: (row) => row.region },
    {
      Region: (row) => row.region,
      Leader: (row) => row.leader_name,
      "Messages/s": (row) => rate(row, regions),
      "Errors/s": (row) => decimal(row.errors_per_second),
    },
  );
}

function errorTable({ errors }) {
  return table(
    errors,
    { key: (row) => row.message_id + row.at_ms, none: "No recent errors." },
    {
      Time: (row) => timeOf(row.at_ms),
      Agent: (row) => agentLink(row.agent),
      Message: (row) => [row.method, messageId(row.message_id)],
      Error: (row) => failure(row.reason, row.error),
    },
  );
}
