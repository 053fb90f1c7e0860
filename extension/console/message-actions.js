// The buttons that complete a message's promises, and that cancel or retry the message.

import { change, submit } from "./api.js";
import { askChange, confirmChange } from "./dialogs.js";
import { h } from "./dom.js";
import { jsonEditor } from "./editors.js";
import { stateOf, UNFINISHED } from "./messages.js";
import { settleButtons } from "./pages/dead-letters.js";
import { button, json, labelled, muted, table } from "./widgets.js";

const COMPLETION_EFFECT =
  "The first result counts, and can't be changed. The timeline shows who has sent it.";
const CANCEL_EFFECT =
  "A cancelled call fails, and a cancelled send becomes a dead letter. What its handler has already committed, " +
  "called or done outside the grid remains.";

/** Returns the buttons that fit a message's state. Takes a response of `DescribeMessage`. */
export function messageActions({ message, letter }) {
  const state = stateOf(message);
  // The key prevents that a focused button gets another action when the state changes.
  const row = (...buttons) => h("div", { class: "actions", "data-key": `${state} ${letter}` }, buttons);
  if (letter) return row(settleButtons({ ...message, name: letter, stuck: state === "stuck" }));
  if (!UNFINISHED.includes(state)) return false;
  return row(
    state === "retrying" && !message.action && button("Retry now", () => retry(message)),
    button("Cancel message", () => (message.name ? cancelNamed(message) : cancel(message))),
  );
}

/** Returns the promises of a message with their buttons. Takes a response of `DescribeMessage`. */
export function promiseTable({ message, promises }) {
  const buttons = (promise) => [
    button("Complete", () => complete(message, promise)),
    button("Reject", () => reject(message, promise)),
  ];
  return table(
    promises,
    { key: (promise) => promise.id },
    {
      "Open promise": ({ label }) => (label ? h("strong", {}, label) : muted("no label")),
      Id: ({ id }) => json(JSON.stringify(id)),
      Actions: (promise) => h("div", { class: "actions" }, buttons(promise)),
    },
  );
}

function subject({ method, agent, receiver }, promise) {
  return h(
    "strong",
    {},
    promise?.label ? `'${promise.label}' of ` : "",
    `${method} to ${receiver || agent}. `,
  );
}

/** Administrators leave a record in the audit log. Others need the right to complete the agent's promises. */
async function sendResult(request) {
  try {
    await change("Messages/CompletePromise", request);
  } catch (error) {
    if (!error.isDenial) throw error;
    await submit("Complete", request);
  }
}

function complete(message, promise) {
  const editor = jsonEditor("Value as JSON", "");
  editor.element.required = true;
  const text = [subject(message, promise), `The handler gets this value. ${COMPLETION_EFFECT}`];
  const input = labelled("Value as JSON", editor.element);
  askChange({ title: "Complete this promise?", text, input, verb: "Complete" }, async () => {
    await sendResult({ promise: promise.id, value_json: editor.read() });
    return "Completed the promise.";
  });
}

function reject(message, promise) {
  const text = [
    subject(message, promise),
    `The handler gets the error PROMISE_REJECTED. ${COMPLETION_EFFECT}`,
  ];
  const reason = h("input", { name: "rejection", required: true, pattern: ".*\\S.*" });
  const input = labelled("Reason, for the handler", reason);
  askChange(
    { title: "Reject this promise?", text, input, verb: "Reject", isDangerous: true },
    async ({ rejection }) => {
      await sendResult({ promise: promise.id, rejection });
      return "Rejected the promise.";
    },
  );
}

function retry(message) {
  const { agent, message_id } = message;
  const text = [subject(message), "The next attempt begins without the rest of the backoff."];
  confirmChange({ title: "Retry this message now?", text, verb: "Retry now" }, async (reason) => {
    await change("Messages/RetryMessage", { agent, message_id, reason });
    return "The next attempt is due now.";
  });
}

function cancel(message) {
  confirmCancel(message, CANCEL_EFFECT, async (reason) => {
    const request = { agent: message.agent, message_ids: [message.message_id], reason };
    return (await change("Agents/CancelMessages", request)).messages.length;
  });
}

/** Until it is due, a named send is a schedule of its sender, which is the message's `agent`. */
function cancelNamed(message) {
  const { agent, name } = message;
  confirmCancel(
    message,
    `The delayed send '${name}' is deleted. Only ${agent} can set it again.`,
    async (reason) => {
      const request = { schedules: [{ agent, name }], reason };
      return (await change("Schedules/CancelSchedules", request)).cancelled;
    },
  );
}

/** `act` gets the reason, and returns the number of cancelled messages. */
function confirmCancel(message, effect, act) {
  const text = [subject(message), effect];
  confirmChange(
    { title: "Cancel this message?", text, verb: "Cancel message", isDangerous: true },
    async (reason) =>
      (await act(reason)) > 0
        ? "Cancelled the message."
        : "Nothing was cancelled: the message has ended, or is on its way to its receiver.",
  );
}
