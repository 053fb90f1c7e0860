// Converts decoded MessagePack or JSON to the author's values, and validates them.

import { Conversion, Float, type Format, Mismatch, OPTION_KEY, put } from "./conversion.js";
import { flatOf, isCollection, membersOf, optionNameOf, wrappersOf } from "./protobuf.js";
import {
  ANY,
  type MapType,
  type MaybeType,
  type ObjectType,
  type Type,
  type UnionType,
  type VariantsType,
} from "./type.js";

const INTEGER = /^-?\d{1,20}$/;
const TIME = /^\d{4}-\d\d-\d\d[Tt ]\d\d:\d\d:\d\d(\.\d+)?([Zz]|[+-]\d\d:\d\d)$/;
const NON_FINITE = new Set<unknown>(["NaN", "Infinity", "-Infinity"]);
const EPOCH = "1970-01-01T00:00:00Z";

/** Returns the value of a tree whose maps are `Map`s. Adds the paths of unknown fields to `ignored`. */
export function read(type: Type, tree: unknown, format: Format, ignored?: string[]): unknown {
  const reading = new Reading(type, format, ignored);
  const value = reading.read(type, tree);
  return type.whole && !type.whole.isOutput ? reading.parsed(type.whole.parse, value) : value;
}

/** Returns `true` if a type reads all of what another one has written for an item. */
export function isReadAs(type: Type, written: unknown): boolean {
  const ignored: string[] = [];
  try {
    new Reading(type, "item", ignored).read(type, decoded(written));
    return ignored.length === 0;
  } catch (error) {
    if (error instanceof Mismatch) return false;
    throw error;
  }
}

/** Returns the name of an option, if a tree has the form in which items name it. */
export function namedOption(tree: unknown): unknown {
  return tree instanceof Map && tree.size === 2 && tree.has("value") ? tree.get(OPTION_KEY) : undefined;
}

/** Returns a tree as it comes back from MessagePack. */
function decoded(tree: unknown): unknown {
  if (Array.isArray(tree)) return tree.map(decoded);
  if (tree instanceof Map) return new Map(Array.from(tree, ([key, item]) => [decoded(key), decoded(item)]));
  if (typeof tree === "bigint") return integerOf(String(tree));
  return tree instanceof Float ? tree.value : (tree ?? null);
}

export function fromBase64(text: string): Uint8Array {
  return Uint8Array.from(atob(text), (character) => character.charCodeAt(0));
}

class Reading extends Conversion {
  constructor(
    outermost: Type,
    format: Format,
    private readonly ignored: string[] | undefined,
  ) {
    super(outermost, format, false);
  }

  read(type: Type, tree: unknown, wrapper?: MaybeType): unknown {
    // Protobuf's JSON may leave out a field that has its zero.
    const isLeftOut =
      this.format === "protoJson" && (tree === undefined || tree === null) && type.kind !== "maybe";
    return this.validated(type, this.structure(type, isLeftOut ? zeroOf(type) : tree), wrapper);
  }

  protected override expected(wanted: string, found: unknown): Mismatch {
    return super.expected(wanted, found instanceof Map ? {} : found);
  }

  private structure(type: Type, tree: unknown): unknown {
    switch (type.kind) {
      case "maybe":
        return this.maybe(type, tree);
      case "bool":
        if (typeof tree !== "boolean") throw this.expected("a boolean", tree);
        return tree;
      case "int": {
        const number = this.integer(tree);
        if (typeof number === "number") return number;
        throw this.mismatch(`${number} has more than 53 bits; declare it as z.bigint()`);
      }
      case "bigint":
        return BigInt(this.integer(tree));
      case "float":
        return this.float(tree, type.isFinite);
      case "string":
        if (typeof tree !== "string") throw this.expected("a string", tree);
        return tree;
      case "timeText":
        return this.isProtobuf ? withPrecision(this.time(tree), type.precision) : tree;
      case "date":
        return new Date(this.time(tree));
      case "literals":
        return this.literal(type.values, tree);
      case "bytes":
        return this.bytes(tree);
      case "list":
        return this.list(type.item, tree);
      case "set":
        return new Set(this.list(type.item, tree));
      case "tuple":
        if (!Array.isArray(tree) || tree.length > type.items.length) {
          throw this.expected(`an array of ${type.items.length} items`, tree);
        }
        return type.items.map((item, index) => this.part(index, item, tree[index]));
      case "record":
      case "map":
        return this.map(type, tree);
      case "object":
        return this.object(type, tree);
      case "variants":
        return this.variant(type, tree);
      case "union":
        return this.union(type, tree);
      case "any":
        return this.any(tree);
    }
  }

  private part(step: unknown, type: Type, tree: unknown): unknown {
    this.enter(step);
    const value = this.read(type, tree);
    this.path.pop();
    return value;
  }

  private maybe(type: MaybeType, tree: unknown): unknown {
    if (tree === undefined && type.fallback) return this.fallbackOf(type);
    if (tree === undefined && type.isOptional) return undefined;
    if (tree === undefined || tree === null) {
      // Rust and Python have one value for both null and absence.
      if (type.isNullable || (tree === null && type.inner.kind === "any")) return null;
      if (type.isOptional) return this.fallbackOf(type);
    }
    return this.read(type.inner, tree, type);
  }

  /** Returns a number if that is exact. */
  private integer(tree: unknown): number | bigint {
    if (Number.isSafeInteger(tree)) return tree as number;
    if (typeof tree === "bigint") return tree;
    if (this.format === "protoJson" && typeof tree === "string" && INTEGER.test(tree)) return integerOf(tree);
    throw this.expected("an integer", tree);
  }

  private float(tree: unknown, mustBeFinite: boolean): number {
    const isExact = typeof tree === "bigint" && BigInt(Number(tree)) === tree;
    const number = isExact || (this.format === "protoJson" && NON_FINITE.has(tree)) ? Number(tree) : tree;
    if (typeof number === "bigint") throw this.mismatch(`a number would round ${number}; declare z.bigint()`);
    if (typeof number !== "number") throw this.expected("a number", tree);
    if (Number.isFinite(number) || !mustBeFinite) return number;
    throw this.mismatch(`${number} is not finite; only z.number().or(z.nan()) allows that`);
  }

  private time(tree: unknown): string {
    if (typeof tree === "string" && TIME.test(tree) && !Number.isNaN(Date.parse(tree))) return tree;
    throw this.expected("a time in the format of RFC 3339", tree);
  }

  private literal(values: unknown[], tree: unknown): unknown {
    if (values.includes(tree)) return tree;
    const isText = this.format === "protoJson" && typeof tree === "string";
    const isNumeric = (value: unknown) => typeof value === "number" || typeof value === "bigint";
    const number = values.find((value) => isNumeric(value) && `${value}` === `${tree}`);
    if (number !== undefined && (isText || isNumeric(tree))) return number;
    throw this.expectedOneOf(values, tree);
  }

  private bytes(tree: unknown): Uint8Array {
    if (this.format === "protoJson" && typeof tree === "string") return fromBase64(tree);
    // JSON, imports and Rust's `Vec<u8>` have a list of numbers.
    const isList =
      Array.isArray(tree) && tree.every((byte) => typeof byte === "number" && byte === (byte & 0xff));
    if (isList || ArrayBuffer.isView(tree)) return new Uint8Array(tree as Uint8Array);
    throw this.expected("bytes", tree);
  }

  private list(item: Type, tree: unknown): unknown[] {
    if (!Array.isArray(tree)) throw this.expected("an array", tree);
    return tree.map((part, index) => this.part(index, item, this.unwrapped(item, "item", part)));
  }

  private map(type: MapType, tree: unknown): unknown {
    const hasIntegerKeys = type.key.kind === "int" || type.key.kind === "bigint";
    const entries = new Map();
    for (const [given, item] of this.entriesOf(tree)) {
      const text = String(given);
      const key = hasIntegerKeys && INTEGER.test(text) ? integerOf(text) : text;
      entries.set(
        this.part(text, type.key, key),
        this.part(text, type.value, this.unwrapped(type.value, "item", item)),
      );
    }
    return type.kind === "map" ? entries : Object.fromEntries(entries);
  }

  private object(type: ObjectType, tree: unknown): Record<string, unknown> {
    const entries = this.entriesOf(tree);
    const object: Record<string, unknown> = {};
    for (const field of type.fields) {
      const tree = this.unwrapped(field.type, "field", this.entry(entries, field.name));
      const value = this.part(field.name, field.type, tree);
      if (value !== undefined) put(object, field.name, value);
    }
    if (this.isProtobuf || (type.rest === "drop" && !this.ignored && this.unions === 0)) return object;
    for (const [key, item] of entries) {
      const name = String(key);
      if (type.fields.some((field) => field.name === name)) continue;
      if (type.rest === "refuse") throw this.mismatch(`its schema has no field '${name}'`);
      if (type.rest === "drop") {
        this.dropped++;
        this.ignored?.push([...this.path, name].join("."));
      } else put(object, name, this.part(name, type.rest, item));
    }
    return object;
  }

  private variant(type: VariantsType, tree: unknown): unknown {
    const entries = this.entriesOf(tree);
    for (const { literal, field, type: object } of type.variants) {
      if (this.isProtobuf) {
        const fields = this.entry(entries, field) ?? undefined;
        if (fields) return this.read(object, new Map(this.entriesOf(fields)).set(type.tag, literal));
      } else if (entries.get(type.tag) === literal) {
        return this.read(object, entries);
      }
    }
    if (this.isProtobuf) {
      throw this.mismatch(`set one of the fields ${type.variants.map(({ field }) => field).join(", ")}`);
    }
    const literals = type.variants.map(({ literal }) => literal);
    this.enter(type.tag);
    throw this.expectedOneOf(literals, entries.get(type.tag));
  }

  private union(type: UnionType, tree: unknown): unknown {
    if (!this.isProtobuf || flatOf(type).inner !== type || tree === null) {
      return this.option(type.options, tree);
    }
    const [entries, { members }] = [this.entriesOf(tree), membersOf(type)];
    for (const { name, type: member } of members) {
      const found = this.entry(entries, name) ?? undefined;
      if (found !== undefined) return this.read(member, this.unwrapped(member, "member", found));
    }
    throw this.mismatch(`set one of the fields ${members.map(({ name }) => name).join(", ")}`);
  }

  /** Removes the wrappers that protobuf's JSON has. In payloads, the node does so. */
  private unwrapped(type: Type, place: "field" | "item" | "member", wrapped: unknown): unknown {
    let tree = wrapped;
    for (let left = this.format === "protoJson" ? wrappersOf(type, place) : 0; left > 0 && tree; left--) {
      const { inner } = flatOf(type);
      tree = this.entriesOf(tree).get("value") ?? (left === 1 && isCollection(inner) ? zeroOf(inner) : null);
    }
    return tree;
  }

  /** Reads the option that an item names, or else the one that fits best. */
  private option(options: Type[], tree: unknown): unknown {
    const name = this.format === "item" ? namedOption(tree) : undefined;
    const named = name === undefined ? [] : options.filter((option) => optionNameOf(option) === name);
    const known = this.ignored?.length ?? 0;
    const attempts = [
      ...named.map((type) => ({ type, content: this.entriesOf(tree).get("value") })),
      ...options.map((type) => ({ type, content: tree })),
    ];
    return this.bestOf(attempts, ({ type, content }) => {
      // The fields that other options have ignored don't count.
      this.ignored?.splice(known);
      return this.read(type, content);
    });
  }

  private any(tree: unknown): unknown {
    if (Array.isArray(tree)) return this.list(ANY, tree);
    if (tree instanceof Map) return this.map({ kind: "record", key: ANY, value: ANY }, tree);
    return ArrayBuffer.isView(tree) ? this.bytes(tree) : tree;
  }

  private entriesOf(tree: unknown): Map<unknown, unknown> {
    if (tree instanceof Map) return tree;
    throw this.expected("an object", tree);
  }

  private entry(entries: Map<unknown, unknown>, name: string): unknown {
    if (this.format !== "protoJson" || entries.has(name)) return entries.get(name);
    return entries.get(name.replace(/_+(.?)/g, (_, letter: string) => letter.toUpperCase()));
  }
}

function integerOf(text: string): number | bigint {
  return Number.isSafeInteger(Number(text)) ? Number(text) : BigInt(text);
}

/** A `Timestamp` has lost the number of its digits, on which a schema may insist. */
function withPrecision(time: string, precision: number | undefined): string {
  if (precision === undefined) return time;
  return time.replace(/(:\d\d)(?:\.(\d+))?Z$/, (_, seconds: string, fraction = "") => {
    const digits = fraction.replace(/0+$/, "").padEnd(precision, "0");
    return `${seconds}${digits && `.${digits}`}Z`;
  });
}

function zeroOf(type: Type): unknown {
  if (flatOf(type).isNullable) return null;
  switch (type.kind) {
    case "bool":
      return false;
    case "int":
    case "bigint":
    case "float":
      return 0;
    case "string":
    case "bytes":
      return "";
    case "date":
    case "timeText":
      return EPOCH;
    case "list":
    case "set":
      return [];
    case "record":
    case "map":
    case "object":
    case "variants":
    case "union":
      return new Map();
    case "any":
      return null;
    default:
      return undefined;
  }
}
