// The list of subscriptions, and the page of one.

import { read } from "../api.js";
import { count } from "../format.js";
import { ifEmpty, pageOf, pager, panel } from "../live.js";
import { badge, detail, empty, figures, link, muted, notice, table } from "../widgets.js";

const TONES = { running: "good", stopped: "bad" };
const PARTITIONS_PER_PAGE = 64;

const stateBadge = ({ state }) => badge(state, TONES[state] ?? "warn");
const countIfKnown = (number) => (number === undefined ? muted("unknown") : count(number));
const topicLink = ({ topic }) => link(topic, "topic", { topic });
const typeLink = ({ type }) => link(type, "type", { type });
/** The names of types and topics contain no spaces. */
const nameOf = ({ type, topic }) => `${type} on ${topic}`;

export function subscriptionsPage() {
  return pager("Subscriptions", async (token) => {
    const { subscriptions } = await read("Subscriptions/ListSubscriptions");
    const { rows, next } = pageOf(subscriptions, token);
    const cells = {
      Subscription: (row) => link(nameOf(row), "subscription", { subscription: nameOf(row) }),
      State: (row) => [stateBadge(row), row.problem && detail(row.problem)],
      Lag: (row) => countIfKnown(row.lag),
      Pending: (row) => countIfKnown(row.pending),
    };
    const none = ifEmpty("No agent type subscribes to a topic.", token, next);
    return { content: table(rows, { key: nameOf, none }, cells), next };
  });
}

export function subscriptionPage({ subscription }) {
  const [type, topic] = subscription.split(" on ");
  async function load() {
    const request = { type, topic, with_partitions: true };
    const { subscriptions } = await read("Subscriptions/ListSubscriptions", request);
    return subscriptions.find((found) => nameOf(found) === subscription);
  }
  return [
    panel("Now", async () => summary(await load())),
    pager("Partitions", async (token) => partitionPage((await load())?.partitions ?? [], token)),
  ];
}

function summary(found) {
  if (!found) return empty("There is no such subscription.");
  return [
    figures({
      State: stateBadge(found),
      Lag: [countIfKnown(found.lag), detail("not delivered yet")],
      Pending: [countIfKnown(found.pending), detail("waiting for a turn or a retry")],
      Type: [typeLink(found), detail(found.methods.join(", "))],
      Topic: topicLink(found),
    }),
    found.problem && notice(found.state === "stopped" ? "bad" : "warn", found.problem),
    detail(link("Dead letters of this type", "dead-letters", { type: found.type })),
    detail("'afdg subscription' pauses, seeks and rebuilds."),
  ];
}

function partitionPage(partitions, token) {
  const { rows, next } = pageOf(partitions, token, PARTITIONS_PER_PAGE);
  const ifKnown = (field) => (row) => (row.offset === undefined ? muted("?") : count(row[field]));
  const cells = {
    Partition: (row) => `${row.partition}`,
    "First offset": ifKnown("first_offset"),
    "Next offset": ifKnown("offset"),
    "End offset": ifKnown("end_offset"),
    Lag: (row) => [countIfKnown(lagOf(row)), row.problem && detail(row.problem)],
  };
  const none = ifEmpty("No partitions.", token, next);
  return { content: table(rows, { key: (row) => row.partition, none }, cells), next };
}

function lagOf({ offset, first_offset, end_offset }) {
  if (offset === undefined) return undefined;
  const start = BigInt(offset) > BigInt(first_offset) ? offset : first_offset;
  const lag = BigInt(end_offset) - BigInt(start);
  return lag > 0n ? lag : 0n;
}
