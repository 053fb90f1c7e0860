// Converts decoded MessagePack or JSON to the author's values, and validates them.

import { Conversion, type Format, type Mismatch, put } from "./conversion.js";
import { ANY, type MapType, type MaybeType, type ObjectType, type Type, type VariantsType } from "./type.js";

const INTEGER = /^-?\d{1,20}$/;
const TIME = /^\d{4}-\d\d-\d\d[Tt ]\d\d:\d\d:\d\d(\.\d+)?([Zz]|[+-]\d\d:\d\d)$/;
const NON_FINITE = new Set<unknown>(["NaN", "Infinity", "-Infinity"]);
const EPOCH = "1970-01-01T00:00:00Z";

/** Returns the value of a tree whose maps are `Map`s. Adds the paths of unknown fields to `ignored`. */
export function read(type: Type, tree: unknown, format: Format, ignored?: string[]): unknown {
  return new Reading(format, ignored).read(type, tree);
}

export function fromBase64(text: string): Uint8Array {
  return Uint8Array.from(atob(text), (character) => character.charCodeAt(0));
}

class Reading extends Conversion {
  constructor(
    format: Format,
    private readonly ignored: string[] | undefined,
  ) {
    super(format);
  }

  read(type: Type, tree: unknown, wrapper?: MaybeType): unknown {
    // Protobuf's JSON may leave out a field that has its zero.
    const isLeftOut = this.format === "protoJson" && (tree === undefined || tree === null);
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
        return this.firstOf(type.options, (option) => this.option(option, tree));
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
    if (tree === undefined && type.fallback) return type.fallback();
    if (tree === undefined && type.isOptional) return undefined;
    if (tree === undefined || tree === null) {
      // Rust and Python have one value for both null and absence.
      if (type.isNullable || (tree === null && type.inner.kind === "any")) return null;
      if (type.isOptional) return type.fallback?.();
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
    return tree.map((part, index) => this.part(index, item, part));
  }

  private map(type: MapType, tree: unknown): unknown {
    const hasIntegerKeys = type.key.kind === "int" || type.key.kind === "bigint";
    const entries = new Map();
    for (const [given, item] of this.entriesOf(tree)) {
      const text = String(given);
      const key = hasIntegerKeys && INTEGER.test(text) ? integerOf(text) : text;
      entries.set(this.part(text, type.key, key), this.part(text, type.value, item));
    }
    return type.kind === "map" ? entries : Object.fromEntries(entries);
  }

  private object(type: ObjectType, tree: unknown): Record<string, unknown> {
    const entries = this.entriesOf(tree);
    const object: Record<string, unknown> = {};
    for (const field of type.fields) {
      const value = this.part(field.name, field.type, this.entry(entries, field.name));
      if (value !== undefined) put(object, field.name, value);
    }
    if (this.isProtobuf || (type.rest === "drop" && !this.ignored)) return object;
    for (const [key, item] of entries) {
      const name = String(key);
      if (type.fields.some((field) => field.name === name)) continue;
      if (type.rest === "refuse") throw this.mismatch(`its schema has no field '${name}'`);
      if (type.rest === "drop") this.ignored?.push([...this.path, name].join("."));
      else put(object, name, this.part(name, type.rest, item));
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

  /** Reads one option of a union. If it does not fit, the fields that it has ignored don't count. */
  private option(type: Type, tree: unknown): unknown {
    const known = this.ignored?.length ?? 0;
    try {
      return this.read(type, tree);
    } catch (error) {
      this.ignored?.splice(known);
      throw error;
    }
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
      return new Map();
    case "any":
      return null;
    default:
      return undefined;
  }
}
