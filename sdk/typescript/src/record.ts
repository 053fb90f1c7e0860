import { builtIn } from "./schema/compile.js";
import { messageOf, type Schema, type Type } from "./schema/type.js";

/** A record as its topic stores it. */
export interface TopicRecord {
  topic: string;
  partition: number;
  offset: number;
  timeMs: number;
  key?: Uint8Array;
  /** Absent in a tombstone. */
  value?: Uint8Array;
  headers: { name: string; value?: Uint8Array }[];
}

const TEXT: Type = { kind: "string" };
const INTEGER: Type = { kind: "int" };
const OPTIONAL_BYTES: Type = {
  kind: "maybe",
  inner: { kind: "bytes" },
  isOptional: true,
  isNullable: false,
  fallback: undefined,
};

/** The schema of `afdg.Record`, for subscribers that take whole records. */
export const TopicRecord: Schema<TopicRecord, TopicRecord> = builtIn(
  messageOf("afdg.Record", {
    topic: TEXT,
    partition: INTEGER,
    offset: INTEGER,
    timeMs: INTEGER,
    key: OPTIONAL_BYTES,
    value: OPTIONAL_BYTES,
    headers: { kind: "list", item: messageOf("afdg.Record.Header", { name: TEXT, value: OPTIONAL_BYTES }) },
  }),
);
