// Agents whose turns wait for other agents or for the outside world.

import { read } from "../api.js";
import { h } from "../dom.js";
import { count, duration } from "../format.js";
import { ifEmpty, PAGE_SIZE, pager } from "../live.js";
import {
  agentLink,
  badge,
  detail,
  filterForm,
  link,
  messageId,
  muted,
  silentRegions,
  table,
} from "../widgets.js";

/** Waits for the outside world are reported as calls whose method starts with one of these words. */
const OUTSIDE = new Map([
  ["$run", "outside call"],
  ["$promise", "promise"],
]);

export function waitsPage({ type }) {
  return [
    filterForm("waits", { type }, { type: "Agent type" }),
    pager("Who waits for whom", (token) => waits(type, token)),
    detail(
      "A handler that has released its agent blocks nobody. ",
      link("Show all waiting messages", "messages", { ...(type && { type }), state: "waiting" }),
    ),
  ];
}

async function waits(type, page_token) {
  const page = await read("Agents/ListBlockedAgents", { type, page_token, limit: PAGE_SIZE });
  const { agents, more, silent_regions, next_page_token: next } = page;
  // The chain starts with the agent and its callee, which the row already shows.
  const further = (chain) => chain.slice(2).map((agent) => detail("which waits for ", agentLink(agent)));
  const content = [
    silentRegions(silent_regions),
    table(
      agents,
      { key: (row) => row.agent, none: ifEmpty("No agent is waiting.", page_token, next) },
      {
        Agent: (row) => agentLink(row.agent),
        Turn: (row) => [row.turn.method, messageId(row.turn.message_id, row.agent)],
        "Waits for": (row) => [waitedCalls(row.turn), further(row.chain)],
        "Queued behind it": (row) => count(row.behind),
      },
    ),
    more && !next && detail("Only the longest waits of each region are shown. Filter by type to see others."),
  ];
  return { content, next };
}

export function waitedCalls({ calls, calls_count }) {
  if (calls_count === 0) return muted("nothing");
  return [
    calls.map(waitedCall),
    calls_count > calls.length && detail(`and ${calls_count - calls.length} more`),
  ];
}

function waitedCall({ callee, method, waiting_ms }) {
  const [word, ...name] = method.split(" ");
  const target = OUTSIDE.has(word)
    ? [badge(OUTSIDE.get(word)), h("code", {}, name.join(" "))]
    : method === "$transaction"
      ? [badge("transaction"), " of ", agentLink(callee)]
      : [agentLink(callee), ` ${method}`];
  return h("div", {}, target, muted(` for ${duration(waiting_ms)}`));
}
