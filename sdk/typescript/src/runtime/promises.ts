// The two kinds of promises: those of a message have JSON as their value, and named ones have an item.

import { keyOf, type NamedPromise } from "../declarations.js";
import { Refused } from "../errors.js";
import type { OpenPromise } from "../operations.js";
import { describe, problemOf } from "../schema/conversion.js";
import { fromJson } from "../schema/json.js";
import { read } from "../schema/read.js";
import type { Type } from "../schema/type.js";
import { unpack } from "./msgpack.js";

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
export function sourceOf(promise: OpenPromise | NamedPromise): number | string {
  return isNamed(promise) ? keyOf(promise, "namedPromise") : handleOf(promise);
}

export function decodePromised(promise: OpenPromise | NamedPromise, value: Uint8Array): unknown {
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

function isNamed(promise: OpenPromise | NamedPromise): promise is NamedPromise {
  return (promise as NamedPromise | undefined)?.kind === "namedPromise";
}
