// The latest records of a topic. Keys, values and headers can be any bytes, and are base64 in responses.

import { decodeMessage, readRecords, splitAgent } from "./api.js";
import { h } from "./dom.js";
import { count, plural, size } from "./format.js";
import { panel } from "./live.js";
import { agentLink, detail, json, link, muted, notice, table, timeOf, withDecoded } from "./widgets.js";

const RECORDS_SHOWN_MAX = 15;
/** Each partition with new records takes a request in each update. */
const PARTITIONS_READ_MAX = 16;
const READ_BYTES_MAX = 256 * 1024;
const HEADERS_SHOWN_MAX = 8;
/** Longer values are not parsed, so that they can't freeze the page. */
const PARSED_CHARACTERS_MAX = 16_000;
const TEXT_CHARACTERS_MAX = 200;
const BINARY_BYTES_MAX = 24;
/** Headers of the records that agents publish. */
const [TYPE_HEADER, MESSAGE_HEADER] = ["afdg-agent-type", "afdg-message"];

export const isCompacted = ({ options }) => options?.cleanup.startsWith("CLEANUP_COMPACT");

/** Returns a panel for the partition `chosen`, or for all. `describe` returns the state of the topic. */
export function recordsPanel(describe, chosen) {
  const tails = new Map();

  async function tailOf(topic, state) {
    const version = `${topic.id} ${state.first_offset} ${state.end_offset}`;
    if (tails.get(state.partition)?.version !== version) {
      tails.set(state.partition, { version, ...(await readTail(topic.name, state)) });
    }
    return tails.get(state.partition);
  }

  return panel("Latest records", async () => {
    const { topic, partitions } = await describe();
    const wanted = partitions.filter(({ partition }) => chosen === undefined || chosen === `${partition}`);
    const silent = wanted.filter((state) => state.problem).length;
    const filled = wanted.filter((state) => state.first_offset !== state.end_offset);
    const found = await Promise.all(
      filled.slice(0, PARTITIONS_READ_MAX).map((state) => tailOf(topic, state)),
    );
    const rows = await withDecoded(newestFirst(found.map(({ records }) => [...records])), showValue);
    const retained = (state) =>
      BigInt(state.end_offset) - BigInt(state.first_offset) - BigInt(state.skipped_offsets);
    const hasOlder = filled.reduce((sum, state) => sum + retained(state), 0n) > rows.length;
    // The offsets of a compacted topic can lack records.
    const older = isCompacted(topic) ? "There may be older records." : "There are older records.";
    return [
      silent > 0 && notice("warn", `Incomplete: no answer from ${plural(silent, "partition")}.`),
      chosen !== undefined &&
        detail(`Only partition ${chosen}. `, link("Show all", "topic", { topic: topic.name })),
      filled.length > found.length &&
        detail(`From ${found.length} of the partitions. Select another one to see its records.`),
      found.some(({ isCut }) => isCut) && detail("Partitions with large records show only their last one."),
      recordTable(rows, silent === 0 && "No records."),
      hasOlder && detail(`${older} 'afdg topic read' prints them.`),
    ];
  });
}

async function readTail(topic, { partition, first_offset, end_offset }) {
  const end = BigInt(end_offset);
  const readLast = (records_max) =>
    readRecords({
      partition: { topic, partition },
      offset: `${end - BigInt(records_max)}`,
      records_max,
      bytes_max: READ_BYTES_MAX,
    });
  const tail = await readLast(Math.min(RECORDS_SHOWN_MAX, Number(end - BigInt(first_offset))));
  const isCut = tail.next_offset !== end_offset;
  const { records } = isCut ? await readLast(1) : tail;
  return { records: records.map((record) => ({ ...record, partition })), isCut };
}

/** Takes the newest records from the ends of `lists`. Each list keeps its order, because producers can set any time. */
function newestFirst(lists) {
  const lastTime = (list) => Number(list.at(-1)?.time_ms ?? -Infinity);
  const length = Math.min(RECORDS_SHOWN_MAX, lists.flat().length);
  return Array.from({ length }, () =>
    lists.reduce((best, list) => (lastTime(list) > lastTime(best) ? list : best)).pop(),
  );
}

function recordTable(rows, none) {
  return table(
    rows,
    { key: (row) => `${row.partition}/${row.offset}`, none },
    {
      Time: (row) => (new Date(Number(row.time_ms)) >= 0 ? timeOf(row.time_ms) : muted(row.time_ms)),
      Partition: (row) => `${row.partition}`,
      Offset: (row) => count(row.offset),
      Key: (row) => h("div", { class: "record-key" }, showKey(row)),
      Value: (row) => [row.decoded, showHeaders(row)],
    },
  );
}

/** Shows the key, value and headers of an encoded `afdg.Record`, which a subscription has sent to `agent`. */
export async function showEncodedRecord(agent, content) {
  const text = await decodeMessage(splitAgent(agent).type, "afdg.Record", content).catch(() => undefined);
  if (!text) return muted("Not available here. 'afdg dead-letter show' prints it.");
  const record = JSON.parse(text);
  return [detail("key: ", showBytes(record.key)), await showValue(record), showHeaders(record)];
}

function showKey(record) {
  const [type, key] = [header(record, TYPE_HEADER), textOf(record.key)];
  const isAgent = type && key && type.length + key.length <= TEXT_CHARACTERS_MAX;
  return isAgent ? agentLink(`${type}/${key}`) : showBytes(record.key);
}

async function showValue(record) {
  const { value } = record;
  if (value === undefined || value.length > PARSED_CHARACTERS_MAX) return showBytes(value);
  const [type, message] = [header(record, TYPE_HEADER), header(record, MESSAGE_HEADER)];
  try {
    const text = type && message ? await decodeMessage(type, message, value) : textOf(value);
    JSON.parse(text);
    return json(text);
  } catch {
    return showBytes(value);
  }
}

function showHeaders({ headers }) {
  const others = headers.filter(({ name }) => name !== TYPE_HEADER);
  const line = ({ name, value }) =>
    detail(h("code", {}, `${name.slice(0, TEXT_CHARACTERS_MAX)}: `), showBytes(value));
  const hidden = others.length - HEADERS_SHOWN_MAX;
  return [others.slice(0, HEADERS_SHOWN_MAX).map(line), hidden > 0 && detail(plural(hidden, "more header"))];
}

/** Shows the beginning of bytes as text, or else in hexadecimal. */
function showBytes(base64) {
  if (!base64) return muted(base64 === undefined ? "none" : "empty");
  const [bytes, text] = [bytesOf(base64), textOf(base64)];
  if (text?.length <= TEXT_CHARACTERS_MAX) return h("code", {}, text);
  if (text) return [h("code", {}, `${text.slice(0, TEXT_CHARACTERS_MAX)}…`), detail(size(bytes.length))];
  const digits = Array.from(bytes.slice(0, BINARY_BYTES_MAX), (byte) => byte.toString(16).padStart(2, "0"));
  return [
    h("code", {}, digits.join(" "), bytes.length > digits.length && "…"),
    detail(`binary, ${size(bytes.length)}`),
  ];
}

function header(record, wanted) {
  return textOf(record.headers.find(({ name }) => name === wanted)?.value);
}

/** Returns `undefined` unless the bytes are printable UTF-8. */
function textOf(base64 = "") {
  const text = new TextDecoder().decode(bytesOf(base64));
  return /\ufffd|[^\P{Cc}\t\r\n]/u.test(text) ? undefined : text;
}

export function bytesOf(base64) {
  const characters = atob(base64);
  return new Uint8Array(characters.length).map((_, index) => characters.charCodeAt(index));
}
