// The author's values and errors, as the protocol carries them.

import { type Method, nameOf } from "../agent.js";
import { type CallError, CODES, type Code, GridError, Refused } from "../errors.js";
import { describe, problemOf, tagOf } from "../schema/conversion.js";
import { toJson } from "../schema/json.js";
import { read } from "../schema/read.js";
import { ANY, type Type } from "../schema/type.js";
import { write } from "../schema/write.js";
import { pack, unpack } from "./msgpack.js";
import { framesOf } from "./trace.js";

export type WireError = [
  code: number,
  reason: string,
  message: string,
  Map<string, string>,
  isOfGrid: boolean,
];
export type Result = [true, unknown] | [false, WireError];

/** The outcomes of the errors that fail a turn if the handler does not catch them. */
const defects = new WeakMap<object, "unreadable" | "unwritable">();

export function encodeMessage(type: Type, value: unknown, what: string): Uint8Array {
  try {
    return pack(write(type, value, "message"));
  } catch (error) {
    throw new TypeError(`${what} does not fit its schema: ${problemOf(error)}`);
  }
}

export function decodeMessage(type: Type, payload: unknown, what: string): unknown {
  try {
    return read(type, unpack(payload as Uint8Array), "message");
  } catch (error) {
    throw new TypeError(`${what} does not fit its schema: ${problemOf(error)}`);
  }
}

export function encodeRequest(method: Method, request: unknown): Uint8Array {
  return encodeMessage(method.request, request, `the request of ${nameOf(method)}`);
}

export function decodeResponse(method: Method, payload: unknown): unknown {
  return decodeMessage(method.response, payload, `the response of ${nameOf(method)}`);
}

export function encodeItem(type: Type, value: unknown, what: string): Uint8Array {
  try {
    return pack(write(type, value, "item"));
  } catch (error) {
    throw unwritable(`${what} can't be stored: ${problemOf(error)}`);
  }
}

export function decodeItem(type: Type, payload: unknown, what: string): unknown {
  try {
    return read(type, unpack(payload as Uint8Array), "item");
  } catch (error) {
    throw unreadable(`${what} can't be decoded: ${problemOf(error)}`);
  }
}

export function encodeJson(value: unknown, what: string): Uint8Array {
  try {
    return Buffer.from(toJson(ANY, value, "json"));
  } catch (error) {
    throw unwritable(`${what} can't be encoded as JSON: ${problemOf(error)}`);
  }
}

export function unreadable(text: string): GridError {
  const error = new GridError("ITEM_UNREADABLE", text, { code: "DATA_LOSS" });
  defects.set(error, "unreadable");
  return error;
}

export function unwritable(text: string): GridError {
  const error = new GridError("ITEM_UNWRITABLE", text, { code: "INTERNAL" });
  defects.set(error, "unwritable");
  return error;
}

/** Returns the outcome of a handler that has not caught this error. */
export function outcomeOf(error: CallError): unknown[] {
  const defect = defects.get(error);
  if (!defect) return ["refused", toWire(error)];
  const [frame] = framesOf(error);
  return [defect, frame ? `${error.message}, ${frame}` : error.message];
}

export function toWire(error: CallError): WireError {
  const metadata = new Map(Object.entries(error.metadata).map(([name, value]) => [name, String(value)]));
  return [CODES.indexOf(error.code), error.reason, error.message, metadata, error instanceof GridError];
}

export function fromWire([number, reason, message, metadata, isOfGrid]: WireError): CallError {
  const options = { code: (CODES[number] ?? "UNKNOWN") as Code, metadata: Object.fromEntries(metadata) };
  return isOfGrid ? new GridError(reason, message, options) : new Refused(reason, message, options);
}

export function bytesOf(name: string, value: string | Uint8Array): Uint8Array {
  if (typeof value === "string") return Buffer.from(value);
  // A copy, because the author may change the bytes before they are sent.
  if (tagOf(value) === "Uint8Array") return Buffer.from(value);
  throw new TypeError(`${name} is a string or a Uint8Array, not ${describe(value)}`);
}

export function textOf(name: string, value: string): string {
  if (typeof value === "string") return value;
  throw new TypeError(`${name} is a string, not ${describe(value)}`);
}

/** Returns an index or a count. */
export function countOf(name: string, value: number): number {
  if (Number.isSafeInteger(value) && value >= 0) return value;
  throw new RangeError(`${name} is an integer from 0, not ${describe(value)}`);
}

/** Returns a duration, or a time since the Unix epoch, in whole milliseconds. */
export function millisecondsOf(name: string, value: number | Date): number {
  const number = tagOf(value) === "Date" ? (value as Date).getTime() : value;
  if (typeof number === "number" && number >= 0 && number <= Number.MAX_SAFE_INTEGER)
    return Math.ceil(number);
  throw new RangeError(`${name} is a number of milliseconds from 0, not ${describe(value)}`);
}

/** Like `millisecondsOf`, for the time until a moment. If that is past, no time is left. */
export function remainingMsOf(name: string, value: number): number {
  return value < 0 ? 0 : millisecondsOf(name, value);
}
