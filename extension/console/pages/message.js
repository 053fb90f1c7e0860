// One message: its state, request, timeline and log lines.

import { read } from "../api.js";
import { h } from "../dom.js";
import { count } from "../format.js";
import { panel } from "../live.js";
import { logLines } from "../logs.js";
import { messageActions, promiseTable } from "../message-actions.js";
import { since, stateBadge, stateOf, UNFINISHED, waitsFor } from "../messages.js";
import { showEncodedRecord } from "../records.js";
import { timeline } from "../timeline.js";
import {
  agentLink,
  columns,
  decoded,
  empty,
  errorNotice,
  figures,
  jsonBlock,
  link,
  muted,
  notice,
  sender,
  timeOf,
} from "../widgets.js";
import { RECORD_METHOD } from "./dead-letters.js";

/** `message` is the id, or `caller`'s idempotency key if `by` is `key`. Without `agent`, all regions are searched. */
export function messagePage({ message, agent, by, caller, ended }) {
  const name = by === "key" ? "idempotency_key" : "message_id";
  // An id can end several times. `ended` selects one of these workflows.
  const describe = describer({ agent, caller, [name]: message, ...(ended && { ended_ms: ended }) });
  const part = (title, render, unknown = () => empty("Not known.")) =>
    panel(title, async () => {
      const found = await describe();
      return found.message ? render(found) : unknown(found.error);
    });
  return [
    part("Message", summary, notFound),
    part("Timeline", timeline),
    columns(part("Request", request), part("Response", response)),
    part("Log lines", ({ message }) => logLines({ agent: message.agent, message_id: message.message_id })),
  ];
}

/** Returns a function that describes the message, or returns the `error` that says why it is unknown. */
function describer(request) {
  // The grid forgets these two before it forgets the response, which can't be decoded without them.
  let [agent, method] = [request.agent ?? "", ""];
  return async () => {
    try {
      const found = await read("Messages/DescribeMessage", { ...request, agent });
      const { message } = found;
      // A named send moves to its receiver when it is due.
      agent = message.receiver || message.agent || agent;
      method = message.method || method;
      return { ...found, message: { ...message, agent: message.agent || agent, method } };
    } catch (error) {
      if (error.reason === "NOT_FOUND") return { error };
      throw error;
    }
  };
}

function notFound(error) {
  return notice("plain", h("strong", {}, "Not found: "), error.message);
}

function summary(found) {
  const { message, caller, started_ms, app, release } = found;
  const isWaiting = UNFINISHED.includes(stateOf(message)) && (message.waits_for || message.due_ms !== "0");
  const facts = {
    Agent: message.agent ? agentLink(message.receiver || message.agent) : muted("no longer known"),
    Method: message.method || muted("no longer known"),
    ...(message.method && { [message.sent ? "Sent by" : "Called by"]: sender(message.sender) }),
    Caller: caller || muted("anonymous or unknown"),
    ...(app && { Code: link(`release ${release} of ${app}`, "app", { app }) }),
    Started: started_ms === "0" ? muted("unknown") : timeOf(started_ms),
    "Failed attempts": count(message.attempts),
    Id: h("code", { class: "id" }, message.message_id),
  };
  return [
    figures({
      State: stateBadge(message),
      Since: since(message.since_ms),
      ...(isWaiting && { "Waits for": waitsFor(message) }),
    }),
    message.reason !== "" && errorNotice({ reason: message.reason, message: message.error }),
    figures(facts, "small"),
    promiseTable(found),
    messageActions(found),
  ];
}

function request({ message, request: content }) {
  const [agent, method] = [message.receiver || message.agent, message.method];
  if (content === undefined) return empty("The request is not kept, or you may not see it.");
  if (method === RECORD_METHOD) return showEncodedRecord(agent, content);
  return decoded(agent, method, "request", content, jsonBlock);
}

function response({ message, response: content }) {
  if (content !== undefined) return decoded(message.agent, message.method, "response", content, jsonBlock);
  const state = stateOf(message);
  if (state === "succeeded") return empty("The response is not kept, or you may not see it.");
  return empty(UNFINISHED.includes(state) ? "No response yet." : "None: the message has failed.");
}
