// Rates and latencies, the busiest agents and regions, and recent errors.

import { read } from "../api.js";
import { chartsPanel } from "../charts.js";
import { h } from "../dom.js";
import { decimal } from "../format.js";
import { ifEmpty, pageOf, pager } from "../live.js";
import {
  agentLink,
  columns,
  detail,
  failure,
  filterForm,
  messageId,
  silentRegions,
  table,
  timeOf,
} from "../widgets.js";

const ROWS_MAX = 10;
/** The limit of `GetActivity`. */
const AGENTS_MAX = 1_000;

export function activityPage({ type }) {
  const part = (title, request, render) =>
    pager(title, async (token) => {
      const activity = await read("Agents/GetActivity", { type, limit: ROWS_MAX, ...request(token) });
      const { content, next } = render(activity, token);
      return { content: [silentRegions(activity.silent_regions), content], next };
    });
  const upToPage = (token) => ({ limit: Number(token) + ROWS_MAX });
  return [
    filterForm("activity", { type }, { type: "Agent type" }),
    chartsPanel(type),
    columns(
      part("Busiest agents", upToPage, agentPage),
      part("Busiest regions", () => ({}), regionPage),
    ),
    part("Recent errors", (page_token) => page_token && { page_token }, errorPage),
  ];
}

function rate({ messages_per_second: value }, [busiest]) {
  return [
    h("progress", { value, max: busiest.messages_per_second || 1, "aria-hidden": "true" }),
    decimal(value),
  ];
}

function agentPage({ agents, more_agents }, token) {
  const next = more_agents && agents.length < AGENTS_MAX && `${agents.length}`;
  const content = table(
    pageOf(agents, token, ROWS_MAX).rows,
    { key: (row) => row.agent, none: ifEmpty("No agent has handled a message recently.", token, next) },
    {
      Agent: (row) => agentLink(row.agent),
      Region: (row) => row.region,
      "Messages/s": (row) => rate(row, agents),
    },
  );
  return { content: [content, more_agents && !next && detail("Filter by type to see more agents.")], next };
}

function regionPage({ regions }, token) {
  const { rows, next } = pageOf(regions, token, ROWS_MAX);
  const content = table(
    rows,
    { key: (row) => row.region },
    {
      Region: (row) => row.region,
      Leader: (row) => row.leader_name,
      "Messages/s": (row) => rate(row, regions),
      "Errors/s": (row) => decimal(row.errors_per_second),
    },
  );
  return { content, next };
}

function errorPage({ errors, next_page_token: next }, token) {
  const content = table(
    errors,
    { key: (row) => row.message_id + row.at_ms, none: ifEmpty("No recent errors.", token, next) },
    {
      Time: (row) => timeOf(row.at_ms),
      Agent: (row) => agentLink(row.agent),
      Message: (row) => [row.method, messageId(row.message_id, row.agent)],
      Error: (row) => failure(row.reason, row.error),
    },
  );
  return { content, next };
}
