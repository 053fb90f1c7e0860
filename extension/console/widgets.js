// Small elements that several pages use.

import { decode, listTypes, splitAgent } from "./api.js";
import { fill, h } from "./dom.js";
import { layOut, time } from "./format.js";

/** Longer JSON is folded. */
const INLINE_CHARACTERS_MAX = 100;
/** Longer base64 is not decoded. The server's limit for requests is a little higher. */
const DECODED_CHARACTERS_MAX = 500_000;
/** Built-in agent types have no page. The key of a group's agent is a tag in braces and the group's name. */
const SYSTEM_AGENT = /^afdg\.internal\.v1\.(?:Group\/\{\d+\}(?<group>.+))?/s;
/** The sender of a subscription's record. */
const PARTITION = /^partition (?<partition>\d+) of (?<topic>\S+)$/;

export const href = (page, parameters) =>
  `#${page}${parameters ? `?${new URLSearchParams(parameters)}` : ""}`;
export const link = (text, page, parameters) => h("a", { href: href(page, parameters) }, text);
export const muted = (...text) => h("span", { class: "muted" }, text);
export const detail = (...text) => h("div", { class: "detail" }, text);
export const empty = (...text) => h("p", { class: "empty" }, text);
export const columns = (...children) =>
  h(
    "div",
    { class: "columns" },
    children.map((child) => h("div", {}, child)),
  );
export const button = (text, onclick, attributes) =>
  h("button", { type: "button", onclick, ...attributes }, text);
export const timeOf = (ms) => h("time", { title: new Date(Number(ms)).toJSON() }, time(ms));

/** Returns a link to the page of a message. `agent` is its receiver. Some clients may not see ids. */
export function messageId(message, agent, more = {}) {
  if (!message) return false;
  return detail(
    link(h("code", { class: "id", title: "Message id" }, message), "message", { message, agent, ...more }),
  );
}

/** `tone` is `good`, `warn`, `bad` or `plain`. */
export const badge = (text, tone = "plain") => h("span", { class: `badge ${tone}` }, text);
export const notice = (tone, ...text) => h("div", { class: `notice ${tone}` }, text);

/** Replaces the white space that a browser would hide, so that different keys look different. */
export const withVisibleSpaces = (text) =>
  text.replace(/^\s+|\s{2,}|\s$/g, (spaces) => "␣".repeat(spaces.length));

export function agentLink(agent) {
  const { type, key } = splitAgent(agent);
  const system = SYSTEM_AGENT.exec(agent)?.groups;
  if (system?.group) return link(`consumer group ${system.group}`, "group", { group: system.group });
  if (system) return muted(agent);
  return h(
    "a",
    { class: "agent", href: href("agent", { agent }), "aria-label": agent },
    muted(`${type}/`),
    h("bdi", {}, withVisibleSpaces(key)),
  );
}

export function sender(name) {
  const partition = PARTITION.exec(name)?.groups;
  if (partition) return link(name, "topic", partition);
  return name.includes("/") ? agentLink(name) : muted(name || "a client");
}

export function card(title, ...content) {
  return h("section", { "aria-label": title }, h("h2", {}, title), content);
}

/** Returns figures, from an object with their labels as keys. `size` is `large` or `small`. */
export function figures(values, size = "large") {
  const figure = ([label, value]) => h("div", {}, h("dt", {}, label), h("dd", {}, value));
  return h("dl", { class: `figures ${size}` }, Object.entries(values).map(figure));
}

/** `cells` has a function for each column title. `none` is shown if there are no rows. */
export function table(rows, { key, none }, cells) {
  if (rows.length === 0) return none && empty(none);
  const titles = Object.keys(cells);
  const cell = (row, title) => h("td", { "data-title": title }, h("div", {}, cells[title](row)));
  const body = rows.map((row) =>
    h(
      "tr",
      { "data-key": key(row) },
      titles.map((title) => cell(row, title)),
    ),
  );
  const head = h(
    "tr",
    {},
    titles.map((title) => h("th", { scope: "col" }, title)),
  );
  return h("div", { class: "table" }, h("table", {}, h("thead", {}, head), h("tbody", {}, body)));
}

export function failure(reason, text) {
  return [badge(reason, "bad"), detail(text)];
}

export function errorNotice(error, advice) {
  const metadata = Object.entries(error.metadata ?? {}).map(([name, value]) => detail(`${name}: ${value}`));
  const reason = error.reason && h("strong", {}, `${error.reason}: `);
  return notice("bad", reason, error.message, metadata, advice && h("p", {}, advice));
}

export function silentRegions(ids) {
  return ids.length > 0 && notice("warn", `Incomplete: no answer from region ${ids.join(", ")}.`);
}

export const jsonBlock = (text) => h("pre", { tabindex: 0 }, layOut(text, "  "));

export function json(text) {
  const line = layOut(text, "");
  if (line.length <= INLINE_CHARACTERS_MAX) return h("code", {}, line);
  const summary = h("summary", {}, h("code", {}, `${line.slice(0, INLINE_CHARACTERS_MAX)}…`));
  return h("details", {}, summary, jsonBlock(text));
}

/** Returns an element for an encoded `request` or `response`. Never fails: one message must not hide a list. */
export async function decoded(agent, method, part, content, show = json) {
  if (content.length > DECODED_CHARACTERS_MAX) return muted("Too large for the console.");
  try {
    return show(await decode(agent, method, part, content));
  } catch (error) {
    return [content && json(`"${content}"`), detail(`Not decoded: ${error.message}`)];
  }
}

/** Returns copies of `rows` with the result of `load` in the field `decoded`. */
export function withDecoded(rows, load) {
  return Promise.all(rows.map(async (row) => ({ ...row, decoded: await load(row) })));
}

/** Returns a form that doesn't leave the page. `act` gets the named inputs and the button that was used. */
export function form(attributes, act, ...content) {
  const onsubmit = (event) => {
    event.preventDefault();
    act(Object.fromEntries(new FormData(event.target)), event.submitter);
  };
  // A held Enter key would submit the form again after each reply.
  const onkeydown = (event) => {
    if (event.repeat && event.key === "Enter" && event.target.tagName !== "TEXTAREA") event.preventDefault();
  };
  return h("form", { ...attributes, onsubmit, onkeydown, autocomplete: "off", spellcheck: "false" }, content);
}

export const labelled = (text, control) => h("label", {}, h("span", {}, text), control);

/** Returns a labelled list to choose from. Each option is a value and its text. */
export function choice(text, name, options, chosen = "") {
  return labelled(text, h("select", { name }, optionList(options, chosen)));
}

/** Returns a list of all agent types, for a filter's field `type`. */
export function typeChoice(chosen = "") {
  const options = (names) => [...new Set(["", ...names, chosen])].map((name) => [name, name || "All types"]);
  const element = choice("Agent type", "type", options([]), chosen);
  listTypes().then(
    (types) => fill(element.control, optionList(options(types.map(({ name }) => name)), chosen)),
    () => element.append(detail("The types could not be loaded.")),
  );
  return element;
}

function optionList(options, chosen) {
  return options.map(([value, text]) => h("option", { value, selected: value === chosen }, text));
}

/**
 * Returns a form that puts a filter into the page's URL. `labels` has the editable fields as keys. A value is the label
 * of a text, or a `choice`.
 */
export function filterForm(page, filter, labels) {
  const inputs = Object.entries(labels).map(([name, text]) =>
    text instanceof Element ? text : labelled(text, h("input", { name, value: filter[name] })),
  );
  const apply = (values) =>
    location.assign(
      href(
        page,
        Object.entries({ ...filter, ...values }).filter(([, value]) => value),
      ),
    );
  return form({ class: "row", role: "search" }, apply, inputs, h("button", {}, "Filter"));
}
