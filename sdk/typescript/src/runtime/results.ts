// The results of actions that have no schema. Values other than JSON data name their classes.

import { Float, Mismatch, put, tagOf } from "../schema/conversion.js";

const CLASS_KEY = "afdg.type";
/** The recorded form of `null`. Nil stands for `undefined`, which most actions return. */
const NULL_KEY = "afdg.null";
const LONE_SURROGATE = /\p{Surrogate}/u;
const DEPTH_MAX = 60;
/** Instances within instances lead to sockets and clients, so their objects are not followed. */
const INSTANCES_DEEP_MAX = 2;
const ARRAYS: (new (buffer: ArrayBuffer) => unknown)[] = [
  ...[Int8Array, Uint8ClampedArray, Int16Array, Uint16Array, Int32Array, Uint32Array],
  ...[Float32Array, Float64Array, BigInt64Array, BigUint64Array, DataView],
];

/** Returns a tree that MessagePack can encode. */
export function writeResult(value: unknown): unknown {
  if (value === null) return new Map([[NULL_KEY, true]]);
  return value === undefined ? undefined : treeOf(value, [], 0);
}

export function readResult(tree: unknown): unknown {
  if (tree instanceof Map && tree.size === 1 && tree.get(NULL_KEY) === true) return null;
  return tree === null ? undefined : restored(tree);
}

function treeOf(value: unknown, parents: unknown[], instances: number): unknown {
  if (typeof value === "number") return Object.is(value, -0) ? new Float(value) : value;
  if (typeof value === "string" && LONE_SURROGATE.test(value))
    return named("utf16", Buffer.from(value, "utf16le"));
  if (value === null || typeof value === "string" || typeof value === "boolean") return value;
  if (value === undefined) return named("undefined", null);
  if (typeof value === "bigint") return named("bigint", String(value));
  const isTooFar = parents.includes(value) || instances >= INSTANCES_DEEP_MAX;
  if (typeof value !== "object" || (isTooFar && tagOf(value) !== "Date")) return named("unrecorded", null);
  if (parents.length > DEPTH_MAX) throw new Mismatch(`it has more than ${DEPTH_MAX} levels`);
  const within = [...parents, value];
  const part = (inner: unknown) => treeOf(inner, within, instances);
  if (Array.isArray(value)) return Array.from(value, part);
  const tag = tagOf(value);
  if (ArrayBuffer.isView(value)) {
    const bytes = new Uint8Array(value.buffer, value.byteOffset, value.byteLength);
    return Buffer.isBuffer(value) ? named("Buffer", bytes) : tag === "Uint8Array" ? bytes : named(tag, bytes);
  }
  if (tag === "ArrayBuffer") return named(tag, new Uint8Array(value as ArrayBuffer));
  if (tag === "Date") return named(tag, new Float((value as Date).getTime()));
  if (tag === "Map" || tag === "Set") return named(tag, Array.from(value as Iterable<unknown>, part));
  if (tag === "URL") return named(tag, String(value));
  if (tag === "RegExp") return named(tag, [(value as RegExp).source, (value as RegExp).flags]);
  const prototype = Object.getPrototypeOf(value);
  if (prototype !== null && Object.getPrototypeOf(prototype) !== null)
    return instanceOf(value, within, instances);
  const entries = Object.entries(value).map(([key, inner]): [string, unknown] => [key, part(inner)]);
  return CLASS_KEY in value || NULL_KEY in value ? named("Object", entries) : new Map(entries);
}

/** Keeps the fields of an instance, and the primitive values of its getters. Its code can't be recorded. */
function instanceOf(instance: object, parents: unknown[], instances: number): unknown {
  const members = new Map<string, unknown>();
  for (let owner = instance; Object.getPrototypeOf(owner) !== null; owner = Object.getPrototypeOf(owner)) {
    for (const [name, { get, value, enumerable }] of Object.entries(
      Object.getOwnPropertyDescriptors(owner),
    )) {
      if (members.has(name) || name === "constructor") continue;
      const isPrivate = name.startsWith("_") && name !== "_id";
      const known = get ? primitiveOf(() => get.call(instance)) : owner === instance && !isPrivate && [value];
      const tree = known ? treeOf(known[0], parents, instances + 1) : named("unrecorded", null);
      members.set(name, [name, tree, enumerable === true && owner === instance]);
    }
  }
  return named("instance", [...members.values()]);
}

function primitiveOf(get: () => unknown): [unknown] | undefined {
  try {
    const value = get();
    // A getter may return a promise that is rejected.
    if (tagOf(value) === "Promise") (value as Promise<unknown>).catch(() => {});
    return Object(value) === value && tagOf(value) !== "Date" ? undefined : [value];
  } catch {
    return undefined;
  }
}

function named(name: string, content: unknown): Map<string, unknown> {
  return new Map([
    [CLASS_KEY, name],
    ["value", content],
  ]);
}

function restored(tree: unknown): unknown {
  if (Array.isArray(tree)) return tree.map(restored);
  if (ArrayBuffer.isView(tree)) return new Uint8Array(tree as Uint8Array);
  if (!(tree instanceof Map)) return tree;
  const name = tree.get(CLASS_KEY);
  if (name === undefined) return objectOf([...tree]);
  if (name === "Object" || name === "instance") return objectOf(tree.get("value"));
  const content = restored(tree.get("value")) as never;
  const array = ARRAYS.find((one) => one.name === name);
  if (array) return new array((content as Uint8Array).buffer as ArrayBuffer);
  const created: Record<string, () => unknown> = {
    undefined: () => undefined,
    bigint: () => BigInt(content),
    utf16: () => Buffer.from(content).toString("utf16le"),
    Buffer: () => Buffer.from(content),
    ArrayBuffer: () => (content as Uint8Array).buffer,
    Date: () => new Date(content),
    Map: () => new Map(content),
    Set: () => new Set(content),
    URL: () => new URL(content),
    RegExp: () => new RegExp(content[0], content[1]),
    unrecorded: () => new Proxy(() => {}, { apply: () => refuse("a function"), get: refuseProperty }),
  };
  if (Object.hasOwn(created, name)) return created[name]?.();
  throw new Mismatch(`it has a value of the unknown class ${name}`);
}

function objectOf(members: [name: unknown, tree: unknown, isEnumerable?: boolean][]): unknown {
  const object: Record<string, unknown> = {};
  for (const [key, tree, isEnumerable = true] of members) {
    const name = String(key);
    if (tree instanceof Map && tree.get(CLASS_KEY) === "unrecorded") {
      Object.defineProperty(object, name, { get: () => refuse(`'${name}'`), configurable: true });
    } else if (isEnumerable) put(object, name, restored(tree));
    else Object.defineProperty(object, name, { value: restored(tree), writable: true, configurable: true });
  }
  return object;
}

/** A promise looks for `then` in its value. */
function refuseProperty(_: unknown, name: string | symbol): undefined {
  return name === "then" ? undefined : refuse(`'${String(name)}'`);
}

function refuse(what: string): never {
  throw new TypeError(
    `${what} of an action's result is not recorded, because it is no data; ` +
      "use it within the action, and return the data that the handler needs",
  );
}
