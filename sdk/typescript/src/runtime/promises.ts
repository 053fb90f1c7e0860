// The sources of waits: the promises of a message have JSON as their value, and named ones and signals have an item.

import { keyOf, type NamedPromise, type Signal } from "../declarations.js";
import { Refused } from "../errors.js";
import type { OpenPromise } from "../operations.js";
import { describe, problemOf } from "../schema/conversion.js";
import { fromJson } from "../schema/json.js";
import { read } from "../schema/read.js";
import type { Type } from "../schema/type.js";
import { unpack } from "./msgpack.js";

export type Awaitable = OpenPromise | NamedPromise | Signal;

/** What `ctx.promise` really returns. */
interface Opened extends OpenPromise {
  readonly handle: number;
  readonly label: string | undefined;
  readonly type: Type;
}

export function handleOf(promise: OpenPromise): number {
  const handle = (promise as Opened | undefined)?.handle;
  if (handle !== undefined) return handle;
  throw new TypeError(`expected the result of await ctx.promise(..), found ${describe(promise)}`);
}

/** Returns the handle or the name by which a wait refers to a promise. */
export function sourceOf(promise: Awaitable): number | string | [signal: string] {
  if (!isNamed(promise)) return handleOf(promise);
  return promise.kind === "signal" ? [keyOf(promise, "signal")] : keyOf(promise, "namedPromise");
}

export function isSignal(promise: Awaitable): boolean {
  return isNamed(promise) && promise.kind === "signal";
}

export function decodePromised(promise: Awaitable, value: Uint8Array): unknown {
  try {
    if (isNamed(promise)) return read(promise.type, unpack(value), "item");
    return fromJson((promise as Opened).type, Buffer.from(value).toString(), "json");
  } catch (error) {
    const name = isNamed(promise) ? promise.key : (promise as Opened).label;
    throw new Refused(
      "PROMISE_UNREADABLE",
      `the promise's value does not fit its schema: ${problemOf(error)}`,
      {
        code: "INVALID_ARGUMENT",
        metadata: name === undefined ? {} : { promise: name },
      },
    );
  }
}

function isNamed(promise: Awaitable): promise is NamedPromise | Signal {
  const kind = (promise as NamedPromise | Signal | undefined)?.kind;
  return kind === "namedPromise" || kind === "signal";
}
