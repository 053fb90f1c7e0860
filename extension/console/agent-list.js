// The agents of a type, filtered and sorted. The grid returns them by slot, so the page sorts what it has loaded.

import { readPages, splitAgent } from "./api.js";
import { h } from "./dom.js";
import { plural, size } from "./format.js";
import { PAGE_SIZE, pageOf, pager, RARELY_MS, refresh } from "./live.js";
import {
  agentLink,
  button,
  choice,
  detail,
  empty,
  filterForm,
  json,
  link,
  notice,
  silentRegions,
  table,
  timeOf,
  withVisibleSpaces,
} from "./widgets.js";

/** Number of agents that are loaded at first, and with each "Load more". */
const LOADED_MAX = 5_000;
const KEYS_PER_PAGE = 60;
const SEPARATOR = / and (?=(?:[^"\\]|"(?:[^"\\]|\\.)*")*$)/i;
const OPERATOR = /!=|[=<>]/;

const compareTexts = new Intl.Collator("en", { numeric: true }).compare;
const byKey = (one, other) => compareTexts(one.key, other.key);
const ORDERS = {
  "": { text: "Key, ascending", compare: byKey },
  "key-down": { text: "Key, descending", compare: (one, other) => byKey(other, one) },
  value: { text: "Value, ascending", compare: byValue },
  "value-down": { text: "Value, descending", compare: (one, other) => byValue(other, one) },
  size: { text: "Size, largest first", compare: (one, other) => other.bytes - one.bytes },
};

/** Returns the form for the parameters of `agentsPanel`. */
export function agentsForm({ type, key, where, sort }) {
  const orders = Object.entries(ORDERS).map(([name, { text }]) => [name, text]);
  const fields = {
    key: "Key contains",
    where: "Conditions, such as order.total >= 100",
    sort: choice("Sort by", "sort", orders, sort),
  };
  return [
    filterForm("type", { type, key, where, sort }, fields),
    Boolean(where) && detail("Join conditions with 'and'. Sorting by value uses the first one."),
  ];
}

/** Returns a panel with the agents whose keys contain `key`, and that meet the conditions in `where`. */
export function agentsPanel({ type, key = "", where = "", sort = "" }) {
  const query = {
    type,
    keyText: key.toLowerCase(),
    conditions: splitConditions(where),
    largest: sort === "size",
    compare: (Object.hasOwn(ORDERS, sort) ? ORDERS[sort] : ORDERS[""]).compare,
  };
  let loading, shownToken;
  // Polling would repeat the whole scan, so a list is no longer updated once the user has extended it.
  let isExtended = false;

  function loadMore(loaded) {
    isExtended = true;
    loading = load(query, loaded);
    refresh();
  }

  async function loadPage(token) {
    // Turning a page needs no request.
    if (!loading || (token === shownToken && !isExtended)) loading = load(query);
    shownToken = token;
    const loaded = await loading.catch((error) => {
      [loading, isExtended] = [undefined, false];
      throw error;
    });
    const hasColumns = query.largest || query.conditions.length > 0;
    const { rows, next } = pageOf(loaded.rows, token, hasColumns ? PAGE_SIZE : KEYS_PER_PAGE);
    const content = [
      silentRegions(loaded.silent),
      sort.startsWith("value") &&
        query.conditions.length === 0 &&
        notice(
          "plain",
          "Sorted by key. To sort by a value, enter a condition on it, such as order.total >= 0.",
        ),
      incompleteness(loaded, () => loadMore(loaded)),
      rows.length === 0
        ? empty(noneText(query, loaded))
        : hasColumns
          ? valueTable(query, rows)
          : keyList(rows),
      detail(countText(query, loaded), isExtended && [" As of ", timeOf(loaded.atMs), "."]),
    ];
    return { content, next };
  }
  return pager(key || where ? "Matching agents" : "Agents with data", loadPage, { everyMs: RARELY_MS });
}

/** Splits at each `and` outside of JSON strings, unless it is a word of a text, as in `name = Tom and Jerry`. */
function splitConditions(where) {
  const parts = where.split(SEPARATOR).map((part) => part.trim());
  return parts.every((part) => OPERATOR.test(part)) ? parts : [where.trim()].filter(Boolean);
}

/** Returns the `earlier` agents and the next ones, sorted. */
async function load({ type, keyText, conditions, largest, compare }, earlier) {
  // Clients without the permission to observe may only list.
  const isSearch = largest || conditions.length > 0;
  const [method, request] = isSearch
    ? ["Agents/SearchAgents", { type, conditions, largest }]
    : ["Agents/ListAgents", { type }];
  const options = { field: "agents", token: earlier?.next, rowsMax: LOADED_MAX };
  const { rows, pages, next, silent } = await readPages(method, request, options);
  const matching = rows
    .map((row) => (isSearch ? row : { agent: row, values_json: [] }))
    .map((row) => ({
      ...row,
      key: splitAgent(row.agent).key,
      value: JSON.parse(row.values_json[0] ?? "null"),
    }))
    .filter((row) => row.key.toLowerCase().includes(keyText));
  const checked = pages.reduce((sum, page) => sum + Number(page.agents_checked ?? page.agents.length), 0);
  return {
    rows: [...(earlier?.rows ?? []), ...matching].sort(
      (one, other) => compare(one, other) || byKey(one, other),
    ),
    next,
    silent: [...new Set([...(earlier?.silent ?? []), ...silent])],
    checked: checked + (earlier?.checked ?? 0),
    isIndexed: earlier?.isIndexed !== false && pages.every((page) => page.is_indexed),
    lacksSmall: earlier?.lacksSmall || (largest && pages.some((page) => page.isFull)),
    atMs: earlier?.atMs ?? Date.now(),
  };
}

/** Compares the values of the first condition. Large integers that are equal as numbers differ as texts. */
function byValue(one, other) {
  const [a, b] = [one.value, other.value];
  if (typeof a !== typeof b) return compareTexts(typeof a, typeof b);
  if (typeof a !== "number") return compareTexts(`${a}`, `${b}`);
  return a - b || Math.sign(a) * compareTexts(one.values_json[0], other.values_json[0]);
}

function incompleteness({ next, checked, lacksSmall }, loadMore) {
  const text = `There are more agents. The filter and the order cover only the ${plural(checked, "agent")} checked. `;
  return [
    Boolean(next) && notice("plain", text, button("Load more", loadMore)),
    lacksSmall && notice("plain", "Small agents are missing: the grid returns only the largest ones."),
  ];
}

function noneText({ keyText, conditions }, { rows, next, silent }) {
  if (rows.length > 0) return "Nothing on this page.";
  if (next || silent.length > 0) return "None among the checked agents.";
  if (keyText || conditions.length > 0) return "No agent matches.";
  return "No agent of this type has data yet. Call a method to create one.";
}

function countText({ conditions }, { rows, checked, isIndexed }) {
  const found = rows.length > 0 && `${plural(rows.length, "agent")}. `;
  if (conditions.length === 0) return found;
  const way = isIndexed ? "Answered by an index" : "Scanned without an index";
  return [found, `${way}: ${plural(checked, "agent")} checked.`];
}

function keyList(rows) {
  const entry = ({ agent, key }) =>
    h("li", { "data-key": agent }, link(withVisibleSpaces(key), "agent", { agent }));
  return h("ul", { class: "keys" }, rows.map(entry));
}

function valueTable({ conditions, largest }, rows) {
  const column = (condition, index) => [condition, (row) => json(row.values_json[index])];
  return table(
    rows,
    { key: (row) => row.agent },
    {
      Agent: (row) => agentLink(row.agent),
      ...Object.fromEntries(conditions.map(column)),
      ...(largest && { Size: (row) => size(row.bytes) }),
    },
  );
}
