// The indexes of an agent type, and the search for its agents by a value.

import { read } from "./api.js";
import { h } from "./dom.js";
import { plural } from "./format.js";
import { ifEmpty, PAGE_SIZE, pager, panel, RARELY_MS } from "./live.js";
import { agentLink, badge, detail, json, silentRegions, table } from "./widgets.js";

/** Maximum number of pages without a match that one update reads. */
const EMPTY_PAGES_MAX = 16;

export function indexesPanel(type) {
  const cells = {
    Value: ({ path }) => h("code", {}, path),
    State: stateOf,
    Origin: ({ is_declared }) => (is_declared ? "declared by the type" : "created by an operator"),
  };
  const none = "This type has no indexes. Create one with 'afdg index create'.";
  return panel("Indexes", async () => {
    const { indexes } = await read("Indexes/ListIndexes", { type });
    return table(indexes, { key: ({ path }) => path, none }, cells);
  });
}

function stateOf({ regions_built, regions, silent_regions }) {
  const isSilent = silent_regions.length > 0;
  if (!isSilent && regions_built === regions) return badge("ready", "good");
  return [
    badge(isSilent ? "unknown" : "building", "warn"),
    detail(`built in ${regions_built} of ${plural(regions, "region")}`),
  ];
}

/** Returns a panel with the agents that meet a condition such as `order.total >= 100`. */
export function searchPanel(type, condition) {
  const load = (token) => searchPage(type, condition, token);
  return pager("Matching agents", load, { everyMs: RARELY_MS });
}

async function searchPage(type, condition, token) {
  const request = { type, conditions: [condition], page_size: PAGE_SIZE };
  const pages = [];
  let [agents, next] = [[], token];
  do {
    const page = await read("Agents/SearchAgents", { ...request, page_token: next });
    pages.push(page);
    [agents, next] = [page.agents, page.next_page_token];
  } while (agents.length === 0 && next && pages.length < EMPTY_PAGES_MAX);
  const total = pages.reduce((sum, page) => sum + Number(page.agents_checked), 0);
  const checked = `${plural(total, "agent")} checked`;
  const isIndexed = pages.every((page) => page.is_indexed);
  const cells = {
    Agent: (row) => agentLink(row.agent),
    Value: (row) => row.values_json.map((value) => json(value)),
  };
  const content = [
    silentRegions([...new Set(pages.flatMap((page) => page.silent_regions))]),
    table(agents, { key: (row) => row.agent, none: ifEmpty("No agent matches.", token, next) }, cells),
    detail(isIndexed ? `Answered by an index: ${checked}.` : `Scanned without an index: ${checked}.`),
  ];
  return { content, next };
}
