// The form that calls an agent's methods. It is built once, so updates never touch what the user has typed.

import { convert, listTypes, submit } from "./api.js";
import { fill, h } from "./dom.js";
import { jsonEditor, valueEditor } from "./editors.js";
import { duration, layOut } from "./format.js";
import { refresh } from "./live.js";
import {
  agentLink,
  badge,
  button,
  card,
  decoded,
  detail,
  empty,
  errorNotice,
  form,
  jsonBlock,
  labelled,
  messageId,
  notice,
} from "./widgets.js";

const REPEAT_ADVICE = "Submitting this form again unchanged is safe: the message takes effect at most once.";

/** Returns the card with the form. Without `key`, the form asks for one. */
export function callCard(typeName, key) {
  const content = h("div", {}, empty("Loading…"));
  async function load() {
    try {
      const [types, schema] = await Promise.all([listTypes(), convert(typeName, "describe")]);
      fill(
        content,
        callForm(
          types.find(({ name }) => name === typeName),
          schema,
          key,
        ),
      );
    } catch (error) {
      fill(content, errorNotice(error), button("Try again", load));
    }
  }
  load();
  return card("Call a method", content);
}

function callForm(type, schema, fixedKey) {
  const isStreaming = ({ name }) => schema.streaming_methods.includes(name);
  const select = h("select", { onchange: showFields }, methodOptions(type.methods, isStreaming));
  const fields = h("div");
  const result = h("div", { class: "result", role: "status" });
  // A fast reply arrives between the two clicks of a double click.
  const onclick = (event) => event.detail < 2;
  const call = h("button", { class: "primary", value: "Call", onclick }, "Call");
  const send = h("button", { value: "Send", onclick }, "Send without waiting");
  const toJson = button("Edit as JSON", showJson);
  const reset = button("Clear", showFields);
  const submitOnce = submitter();
  let method, editor;
  let isBusy = false;

  function showFields() {
    method = type.methods.find(({ name }) => name === select.value);
    // A disabled default button also prevents a submission with the Enter key.
    call.disabled = !method || isStreaming(method);
    send.hidden = call.disabled || method.read_only;
    toJson.hidden = reset.hidden = call.disabled;
    if (call.disabled) return fill(fields, method && streamAdvice(type.name, fixedKey, method));
    editor = valueEditor(schema, method.request, "", method.key_field);
    fill(fields, editor.element);
  }

  function showJson() {
    if (fields.querySelector(":invalid")?.reportValidity() === false) return;
    editor = jsonEditor("Request as JSON", layOut(editor.read(), "  "));
    fill(fields, editor.element);
    toJson.hidden = true;
    editor.element.focus();
  }

  async function act({ key = fixedKey }, { value: verb }) {
    if (isBusy) return;
    isBusy = true;
    fill(result, empty("Waiting for the reply…"));
    try {
      fill(result, await submitOnce(verb, type.name, key, method, editor.read()));
    } catch (error) {
      fill(result, errorNotice(error, !error.isFinal && REPEAT_ADVICE));
    }
    isBusy = false;
    result.scrollIntoView({ block: "nearest" });
    refresh();
  }

  showFields();
  const keyInput = !fixedKey && labelled("Agent key", h("input", { name: "key", required: true }));
  const target = h("div", { class: "row" }, keyInput, labelled("Method", select));
  return [form({}, act, target, fields, h("div", { class: "row" }, call, send, toJson, reset)), result];
}

/** Preselects a method only if it changes nothing. */
function methodOptions(methods, isStreaming) {
  const harmless = methods.find((method) => method.read_only && !isStreaming(method));
  function option(method) {
    const note = isStreaming(method) ? " (stream)" : method.read_only && " (read-only)";
    return h("option", { value: method.name, selected: method === harmless }, method.name, note);
  }
  return [!harmless && h("option", { value: "" }, "Choose a method"), methods.map(option)];
}

function streamAdvice(type, key = "KEY", { name }) {
  const agent = `${type}/${key}`;
  const word = /^[\w./-]+$/.test(agent) ? agent : `'${agent.replaceAll("'", "'\\''")}'`;
  return notice(
    "plain",
    h("p", {}, "This method streams, so the form can't call it. Follow it in a terminal:"),
    h("code", {}, `afdg call ${word} ${name}`),
    detail(`Browsers get it as server-sent events from the HTTP port, at GET /${type}/${name}.`),
  );
}

/** Returns a function that submits a message. A repeat after an unknown outcome has the same idempotency key. */
function submitter() {
  const unsettledKeys = new Map();
  return async (verb, type, key, method, content) => {
    const agent = `${type}/${key}`;
    const request = await convert(type, "encode", { message: method.request, content });
    const message = JSON.stringify([agent, method.name, content]);
    const idempotency_key =
      unsettledKeys.get(message) ?? `console-${crypto.getRandomValues(new Uint32Array(4)).join("-")}`;
    unsettledKeys.delete(message);
    const began = performance.now();
    const reply = await submit(verb, { agent, method: method.name, request, idempotency_key }).catch(
      (error) => {
        if (!error.isFinal) unsettledKeys.set(message, idempotency_key);
        throw error;
      },
    );
    const state = badge(verb === "Call" ? "OK" : "Accepted", "good");
    return [
      h(
        "div",
        {},
        state,
        ` ${method.name} of `,
        agentLink(agent),
        ` in ${duration(performance.now() - began)}`,
      ),
      verb === "Call" && (await decoded(agent, method.name, "response", reply.response, jsonBlock)),
      messageId(reply.message_id, agent),
    ];
  };
}
