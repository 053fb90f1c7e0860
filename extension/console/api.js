// Requests to the grid. Messages have protobuf's JSON format, in which 64-bit integers are strings.

const READ_MS_MAX = 4_000;
const CHANGE_MS_MAX = 30_000;
/** Time after a deadline in which the grid's own error, which says more, can still arrive. */
const GRACE_MS = 2_000;
const CACHE_ENTRIES_MAX = 500;
const CACHE_AGE_MS_MAX = 60_000;
/** Maximum number of requests for one list. */
const PAGES_MAX = 20;
/** The largest page that the lists of the administration API offer. */
const PAGE_ROWS_MAX = 1_000;
const TOKEN_KEY = "afdg-token";

const readsInFlight = new Map();
const cache = new Map();

export class ApiError extends Error {
  constructor({ reason, message, metadata = {}, is_final = false }) {
    super(message);
    this.reason = reason;
    this.metadata = metadata;
    this.isFinal = is_final;
    this.isDenial = reason === "ACCESS_DENIED" || reason === "NOT_AUTHENTICATED";
  }
}

export const token = () => sessionStorage.getItem(TOKEN_KEY) ?? "";

/** Sets the token of this tab. Reloads the page, so that no data of the previous identity remains. */
export function setToken(text) {
  sessionStorage.setItem(TOKEN_KEY, text);
  location.reload();
}

/** Calls a method of the administration API, such as `Cluster/ListNodes`. Equal reads share a request. */
export function read(method, request = {}) {
  const key = JSON.stringify([method, request]);
  if (!readsInFlight.has(key)) {
    const response = post(`api/afdg.admin.v1.${method}`, request, READ_MS_MAX);
    readsInFlight.set(
      key,
      response.finally(() => readsInFlight.delete(key)),
    );
  }
  return readsInFlight.get(key);
}

/**
 * Reads pages from `token` on, until the lists `field` have `rowsMax` rows. Returns the `rows`, the `pages` with
 * `isFull`, the `silent` regions, and the token `next`, which is empty at the end.
 */
export async function readPages(method, request, { field, token = "", rowsMax }) {
  const [rows, pages] = [[], []];
  let next = token;
  // Some lists fail at a silent region, with a token that continues after it.
  const skipRegion = (error) => {
    const { silent_region, next_page_token = "" } = error.metadata;
    if (!silent_region) throw error;
    return { [field]: [], silent_regions: [silent_region], next_page_token };
  };
  do {
    const page_size = Math.min(PAGE_ROWS_MAX, rowsMax - rows.length);
    const page = await read(method, { ...request, page_size, page_token: next }).catch(skipRegion);
    pages.push({ ...page, isFull: page[field].length >= page_size });
    rows.push(...page[field]);
    next = page.next_page_token;
  } while (next && rows.length < rowsMax && pages.length < PAGES_MAX);
  return { rows, pages, next, silent: [...new Set(pages.flatMap((page) => page.silent_regions ?? []))] };
}

/** Makes an audited change. The gateway replaces the actor by the verified identity, if there is one. */
export function change(method, request) {
  return post(`api/afdg.admin.v1.${method}`, { ...request, actor: "console" }, CHANGE_MS_MAX);
}

/** Takes the next step of a rollback. */
export function advance(request) {
  return post("api/afdg.admin.v1.Apps/AdvanceDeployment", request, CHANGE_MS_MAX);
}

/** Submits a message to an agent. `verb` is `Call`, `Send` or `Complete`. */
export function submit(verb, request) {
  return post(`api/afdg.v1.Grid/${verb}`, request, CHANGE_MS_MAX);
}

/** Reads records of a partition. Moves no consumer group. */
export function readRecords(request) {
  return post("api/afdg.v1.Topics/Read", request, READ_MS_MAX);
}

export async function listTypes() {
  const types = [];
  let page_token = "";
  do {
    const page = await read("Cluster/ListTypes", { page_token });
    types.push(...page.types);
    page_token = page.next_page_token;
  } while (page_token);
  return types;
}

/** Splits `TYPE/KEY`. The key may contain further slashes. */
export function splitAgent(agent) {
  const [type, ...key] = agent.split("/");
  return { type, key: key.join("/") };
}

/** Returns `TYPE/KEY` for the text of a filter, which may be only a key if there is a `type`. */
export function wholeAgent(type, text) {
  return type && text && !text.startsWith(`${type}/`) ? `${type}/${text}` : text;
}

/** Runs `describe`, `encode` or `decode` for the messages of an agent type. */
export function convert(type, operation, request = {}) {
  return post(`types/${encodeURIComponent(type)}/${operation}`, request, CHANGE_MS_MAX);
}

/** Returns the `request` or `response` of a method as JSON text. `content` is base64. */
export async function decode(agent, methodName, part, content) {
  if (!agent || !methodName) throw new Error("the message's method is no longer known");
  const { type } = splitAgent(agent);
  const types = await cached(["types"], listTypes);
  const method = types.find(({ name }) => name === type)?.methods.find(({ name }) => name === methodName);
  if (!method) throw new Error(`${type} has no method ${methodName}`);
  return decodeMessage(type, method[part], content);
}

/** Returns any message from the `.proto` files of an agent type as JSON text. `content` is base64. */
export function decodeMessage(type, message, content) {
  return cached([type, message, content], async () =>
    JSON.stringify(await convert(type, "decode", { message, content })),
  );
}

export function clearCache() {
  cache.clear();
}

function cached(parts, load) {
  const key = JSON.stringify(parts);
  if (cache.get(key)?.expires > Date.now()) return cache.get(key).value;
  if (cache.size >= CACHE_ENTRIES_MAX) cache.delete(cache.keys().next().value);
  const value = load();
  cache.set(key, { value, expires: Date.now() + CACHE_AGE_MS_MAX });
  value.catch((error) => error.isFinal || cache.delete(key));
  return value;
}

async function post(path, request, timeoutMs) {
  const headers = { "content-type": "application/json", "grpc-timeout": `${timeoutMs}m` };
  if (token()) headers.authorization = `Bearer ${token()}`;
  const signal = AbortSignal.timeout(timeoutMs + GRACE_MS);
  let response, body;
  try {
    response = await fetch(path, { method: "POST", headers, body: JSON.stringify(request), signal });
    body = await response.json();
    if (response.ok) return body;
  } catch {
    // The connection has failed, or a proxy has sent its own error page.
  }
  const message = `the grid does not answer${response ? ` (HTTP status ${response.status})` : ""}`;
  throw new ApiError(typeof body?.reason === "string" ? body : { reason: "NO_ANSWER", message });
}
