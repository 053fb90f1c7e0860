// Panels that keep themselves up to date. Each fails alone, so a silent region hides nothing else.

import { read } from "./api.js";
import { h, patch } from "./dom.js";
import { time } from "./format.js";
import { button, card, empty, muted, notice } from "./widgets.js";

const EVERY_MS_DEFAULT = 2_000;
/** Interval for data that changes rarely or is expensive to read. */
export const RARELY_MS = 10_000;
export const PAGE_SIZE = 25;
/** Maximum number of empty pages that one update skips. */
const EMPTY_PAGES_MAX = 5;

/** Updates all panels now. */
export function refresh() {
  for (const panel of document.querySelectorAll(".live")) panel.dispatchEvent(new Event("refresh"));
}

/** Returns a card with the result of `load`, which runs repeatedly while the card is in a visible page. */
export function panel(title, load, everyMs = EVERY_MS_DEFAULT) {
  const status = h("div", { role: "status" });
  const content = h("div", { class: "content" }, empty("Loading…"));
  const element = card(title, status, content);
  let timer, loadedAt;
  let latestRun = 0;

  async function update() {
    clearTimeout(timer);
    if (!element.isConnected || document.hidden) return;
    const run = ++latestRun;
    const [{ value, reason: error }] = await Promise.allSettled([load()]);
    if (run !== latestRun) return;
    element.classList.toggle("stale", Boolean(error));
    patch(status, h("div", {}, error ? showError(error) : show(value)));
    // The server logs each denial, and repeating the request would not help.
    if (error?.isDenial) return;
    // Panels update at the same instants, so that equal reads share a request.
    const intervalMs = error ? EVERY_MS_DEFAULT : everyMs;
    timer = setTimeout(update, intervalMs - (Date.now() % intervalMs));
  }

  function show(value) {
    const selection = getSelection();
    if (loadedAt && !selection.isCollapsed && selection.containsNode(content, true)) {
      return h("span", { class: "paused" }, "Paused while text is selected");
    }
    patch(content, h("div", {}, value));
    loadedAt = Date.now();
    return null;
  }

  function showError(error) {
    if (error.isDenial) loadedAt = undefined;
    if (!loadedAt) content.replaceChildren();
    if (error.isDenial)
      return notice("plain", `Not allowed: ${error.message}. Sign in with a token that allows it.`);
    const state = loadedAt ? `Not updated since ${time(loadedAt)}: ` : "Not available: ";
    return notice("warn", h("strong", {}, state), error.message);
  }

  element.classList.add("live");
  element.addEventListener("refresh", update);
  timer = setTimeout(update);
  return element;
}

/**
 * Returns a panel with buttons to turn pages. `loadPage` gets a token, which is empty for the first page.
 * It returns the page's `content`, and the token `next` unless the page is the last one.
 */
export function pager(title, loadPage, { everyMs, label = "Page" } = {}) {
  let wantedTokens = [""];
  const turn = (text, tokens, disabled) => {
    const act = () => {
      wantedTokens = tokens;
      getSelection().removeAllRanges();
      refresh();
    };
    return button(text, act, { disabled });
  };
  async function load() {
    const tokens = wantedTokens;
    const { content, next } = await loadPage(tokens.at(-1));
    const isFirst = tokens.length === 1;
    if (isFirst && !next) return content;
    const buttons = [
      turn("Previous", tokens.slice(0, -1), isFirst),
      muted(`${label} ${tokens.length}`),
      turn("Next", [...tokens, next], !next),
    ];
    return [content, h("footer", {}, buttons)];
  }
  return panel(title, load, everyMs);
}

/** Returns the `rows` of one page of a complete list, and the token `next`. */
export function pageOf(all, token, size = PAGE_SIZE) {
  const end = Number(token) + size;
  return { rows: all.slice(end - size, end), next: end < all.length && `${end}` };
}

/** Returns the text for a page without rows: `none` if the whole list is empty. */
export const ifEmpty = (none, token, next) => (token || next ? "Nothing on this page." : none);

/** Returns a panel with one page of the list `field` in the responses of `method`. */
export function pagedPanel(title, { method, request, field, none, sizeField = "page_size" }, render) {
  return pager(title, async (token) => {
    let [rows, next, pages] = [[], token, 0];
    do {
      const page = await read(method, { ...request, page_token: next, [sizeField]: PAGE_SIZE });
      [rows, next] = [page[field], page.next_page_token];
    } while (rows.length === 0 && next && ++pages < EMPTY_PAGES_MAX);
    return { content: rows.length > 0 ? await render(rows) : empty(ifEmpty(none, token, next)), next };
  });
}
