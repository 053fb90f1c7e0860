// The lists of topics and consumer groups, and the page of one topic.

import { read } from "../api.js";
import { count, duration, size } from "../format.js";
import { ifEmpty, pageOf, pager, panel } from "../live.js";
import { isCompacted, recordsPanel } from "../records.js";
import { badge, columns, failure, figures, filterForm, link, muted, table } from "../widgets.js";
import { groupsPanel } from "./groups.js";

/** Each listed topic takes a request in each update. */
const TOPICS_PER_PAGE = 25;
const LIST_EVERY_MS = 4_000;

export function topicsPage({ name = "" }) {
  return [
    filterForm("topics", { name }, { name: "Topic name contains" }),
    pager("Topics", (token) => topicTable(name, token), { everyMs: LIST_EVERY_MS }),
    groupsPanel(),
  ];
}

export function topicPage({ topic, partition }) {
  const load = () => describe(topic);
  const partitions = panel("Partitions", async () => partitionTable(await load()));
  return [
    panel("Now", async () => summary(await load())),
    columns(recordsPanel(load, partition), [groupsPanel(topic), partitions]),
  ];
}

const describe = (name) => read("Topics/DescribeTopic", { name });

async function topicTable(filter, token) {
  const topics = (await read("Topics/ListTopics")).topics.filter(({ name }) => name.includes(filter));
  const { rows: listed, next } = pageOf(topics, token, TOPICS_PER_PAGE);
  const rows = await Promise.all(
    listed.map((topic) =>
      describe(topic.name).catch((error) => ({ topic, partitions: [{ problem: error.message }] })),
    ),
  );
  const cells = {
    Topic: ({ topic }) => link(topic.name, "topic", { topic: topic.name }),
    Partitions: ({ topic }) => count(topic.partitions),
    Records: totalRecords,
    Size: totalSize,
    Retention: retention,
  };
  const none = filter
    ? "No topics found."
    : "There are no topics that you may see. Create one with 'afdg topic create'.";
  const content = table(rows, { key: ({ topic }) => topic.name, none: ifEmpty(none, token, next) }, cells);
  return { content, next };
}

function summary(state) {
  const { limits, options } = state.topic;
  return figures({
    Records: totalRecords(state),
    Size: totalSize(state),
    Partitions: count(state.topic.partitions),
    Retention: retention(state),
    "Size limit of a partition": limits.bytes_max ? size(limits.bytes_max) : "none",
    ...(isCompacted(state.topic) && {
      Compaction: `after ${duration(options.compact_after_ms)}, within ${duration(options.compact_within_ms)}`,
      "Retention of tombstones": duration(options.tombstone_retain_ms),
    }),
    ...(options && {
      "Time of records": options.append_times ? "arrival" : "producer's",
      "Size limit of a batch": size(options.batch_bytes_max),
    }),
  });
}

function partitionTable({ topic, partitions }) {
  const ifKnown = (show) => (row) => (row.problem ? muted("?") : show(row));
  return table(
    partitions,
    { key: (row) => row.partition },
    {
      Partition: ({ partition }) => link(`${partition}`, "topic", { topic: topic.name, partition }),
      Region: (row) => row.region,
      "First offset": ifKnown((row) => count(row.first_offset)),
      "End offset": ifKnown((row) => count(row.end_offset)),
      Size: (row) =>
        row.problem ? failure("unknown", row.problem) : [size(row.stored_bytes), fullBadge(topic, [row])],
    },
  );
}

function totalRecords({ topic, partitions }) {
  const records = (row) => BigInt(row.end_offset) - BigInt(row.first_offset) - BigInt(row.skipped_offsets);
  return total(partitions, records, (sum) =>
    isCompacted(topic) && sum > 1n ? `≤ ${count(sum)}` : count(sum),
  );
}

function totalSize({ topic, partitions }) {
  return [total(partitions, (row) => BigInt(row.stored_bytes), size), fullBadge(topic, partitions)];
}

/** Returns a sum over all partitions. A partial sum would look like a loss of records. */
function total(partitions, value, format) {
  if (partitions.some((row) => row.problem)) return badge("unknown", "warn");
  return format(partitions.reduce((sum, row) => sum + value(row), 0n));
}

function fullBadge({ limits }, partitions) {
  const isFull = (row) => Number(row.stored_bytes) >= Number(limits.bytes_max ?? Infinity);
  return partitions.some(isFull) && [" ", badge("full", "bad")];
}

function retention({ topic }) {
  const { retain_ms, retain_bytes } = topic.limits;
  const limits = [retain_ms && duration(retain_ms), retain_bytes && `${size(retain_bytes)} per partition`];
  const text = topic.options?.cleanup === "CLEANUP_COMPACT" ? "" : limits.filter(Boolean).join(" or ");
  if (isCompacted(topic)) return text ? `newest of each key, up to ${text}` : "newest of each key";
  return text || "forever";
}
