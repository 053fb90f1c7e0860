// Validates the author's values, and converts them to trees that MessagePack and JSON can encode.

import { Conversion, Float, type Format, OPTION_KEY, tagOf } from "./conversion.js";
import { flatOf, membersOf, optionNameOf, wrappersOf } from "./protobuf.js";
import { isReadAs, namedOption } from "./read.js";
import {
  ANY,
  type MapType,
  type MaybeType,
  type ObjectType,
  type Type,
  type UnionType,
  type VariantsType,
} from "./type.js";

const INTEGER_MIN = -(2n ** 63n);
const INTEGER_MAX = 2n ** 64n - 1n;
/** Arguments per call of `String.fromCharCode`, which takes them on the stack. */
const BASE64_CHUNK_BYTES = 8192;

/** Returns a tree of primitives, floats, bytes, arrays and `Map`s. Throws a `Mismatch`. */
export function write(type: Type, value: unknown, format: Format): unknown {
  const writing = new Writing(type, format, true);
  const output = type.whole && writing.parsed(type.whole.parse, value);
  return writing.write(type, type.whole?.isOutput ? output : value);
}

class Writing extends Conversion {
  write(type: Type, given: unknown, wrapper?: MaybeType): unknown {
    const value = this.validated(type, given, wrapper);
    switch (type.kind) {
      case "maybe":
        return this.maybe(type, value);
      case "bool":
        if (typeof value !== "boolean") throw this.expected("a boolean", value);
        return value;
      case "int":
        if (!Number.isSafeInteger(value)) throw this.expected("an integer of at most 53 bits", value);
        return this.integer(value as number);
      case "bigint":
        if (typeof value !== "bigint" || value < INTEGER_MIN || value > INTEGER_MAX) {
          throw this.expected("a bigint of at most 64 bits", value);
        }
        return this.integer(value);
      case "float":
        return this.float(value, type.isFinite);
      case "string":
      case "timeText":
        if (typeof value !== "string") throw this.expected("a string", value);
        return value;
      case "literals":
        if (!type.values.includes(value)) throw this.expectedOneOf(type.values, value);
        return typeof value === "number" && !Number.isInteger(value) ? new Float(value) : value;
      case "bytes":
        if (tagOf(value) !== "Uint8Array") throw this.expected("a Uint8Array", value);
        return this.format === "protoJson" ? base64(value as Uint8Array) : value;
      case "date":
        return this.date(value);
      case "list":
        if (!Array.isArray(value)) throw this.expected("an array", value);
        return Array.from(value, (item, index) => this.item(index, type.item, item));
      case "set":
        if (tagOf(value) !== "Set") throw this.expected("a Set", value);
        return Array.from(value as Set<unknown>, (item, index) => this.item(index, type.item, item));
      case "tuple":
        if (!Array.isArray(value) || value.length > type.items.length) {
          throw this.expected(`an array of ${type.items.length} items`, value);
        }
        return type.items.map((item, index) => this.part(index, item, value[index]));
      case "record":
      case "map":
        return this.map(type, value);
      case "object":
        return this.object(type, value);
      case "variants":
        return this.variant(type, value);
      case "union":
        return this.union(type, value);
      case "any":
        return this.any(value);
    }
  }

  private part(step: unknown, type: Type, value: unknown): unknown {
    this.enter(step);
    const tree = this.write(type, value);
    this.path.pop();
    return tree;
  }

  private item(step: unknown, type: Type, value: unknown): unknown {
    return this.wrapped(type, "item", this.part(step, type, value));
  }

  /** Adds the wrappers that protobuf's JSON needs. In payloads, the node does so. */
  private wrapped(type: Type, place: "field" | "item" | "member", inner: unknown): unknown {
    let wrappers = this.format === "protoJson" ? wrappersOf(type, place) : 0;
    if (inner === null || inner === undefined) return wrappers > 0 && place === "item" ? new Map() : inner;
    let tree: unknown = inner;
    while (wrappers-- > 0) tree = new Map([["value", tree]]);
    return tree;
  }

  private union(type: UnionType, value: unknown): unknown {
    if (!this.isProtobuf || flatOf(type).inner !== type || value === null) {
      return this.bestOf(type.options, (option) => this.option(type, option, value));
    }
    return this.bestOf(membersOf(type).members, ({ name, type: member }) => {
      return new Map([[name, this.wrapped(member, "member", this.write(member, value))]]);
    });
  }

  /** Items have one form for some types, such as a text for both a string and a date. */
  private option(union: UnionType, option: Type, value: unknown): unknown {
    const tree = this.write(option, value);
    if (this.format !== "item" || tree === null || tree === undefined) return tree;
    const rivals = union.options.slice(0, union.options.indexOf(option)).filter((one) => isReadAs(one, tree));
    const isLikeNamed = union.options.some((one) => optionNameOf(one) === namedOption(tree));
    if (rivals.length === 0 && !isLikeNamed) return tree;
    const name = optionNameOf(option);
    if (rivals.some((rival) => optionNameOf(rival) === name)) {
      throw this.mismatch("it would be read as an earlier option; use z.discriminatedUnion()");
    }
    return new Map([
      [OPTION_KEY, name],
      ["value", tree],
    ]);
  }

  private maybe(type: MaybeType, given: unknown): unknown {
    const value = given === undefined ? this.fallbackOf(type) : given;
    if (value === undefined && (type.isOptional || type.fallback)) return undefined;
    if (value === null && type.isNullable) return null;
    return this.write(type.inner, value, type);
  }

  private integer(value: number | bigint): unknown {
    return this.format === "protoJson" ? String(value) : value;
  }

  private float(value: unknown, mustBeFinite: boolean): unknown {
    if (typeof value !== "number") throw this.expected("a number", value);
    if (Number.isFinite(value)) return new Float(value);
    if (mustBeFinite || this.format === "json") throw this.expected("a finite number", value);
    return this.format === "protoJson" ? String(value) : new Float(value);
  }

  private date(value: unknown): string {
    const year = tagOf(value) === "Date" ? (value as Date).getUTCFullYear() : Number.NaN;
    if (!(year >= 1 && year <= 9999)) throw this.expected("a valid Date of the years 1 to 9999", value);
    return (value as Date).toISOString();
  }

  private map(type: MapType, value: unknown): Map<unknown, unknown> {
    const isRecord = type.kind === "record";
    if (tagOf(value) !== (isRecord ? "Object" : "Map")) {
      throw this.expected(isRecord ? "an object" : "a Map", value);
    }
    const tree = new Map();
    for (const [key, item] of isRecord ? Object.entries(value as object) : (value as Map<unknown, unknown>)) {
      const isNumeric = isRecord && type.key.kind === "int" && String(Number(key)) === key;
      const written = this.part(key, type.value, item);
      if (written === undefined) continue;
      tree.set(
        this.part(key, type.key, isNumeric ? Number(key) : key),
        this.wrapped(type.value, "item", written),
      );
    }
    return tree;
  }

  private object(type: ObjectType, given: unknown): Map<unknown, unknown> {
    const value = this.fieldsOf(given);
    const tree = new Map();
    for (const { name, type: field } of type.fields) {
      // A missing field named `constructor` must not find the one that all objects inherit.
      const isInherited = name in Object.prototype && !Object.hasOwn(value, name);
      const written = this.part(name, field, isInherited ? undefined : value[name]);
      if (written !== undefined) tree.set(name, this.wrapped(field, "field", written));
    }
    if (type.rest === "drop" && this.unions === 0) return tree;
    for (const [name, item] of Object.entries(value)) {
      if (item === undefined || type.fields.some((field) => field.name === name)) continue;
      if (type.rest === "refuse") throw this.mismatch(`its schema has no field '${name}'`);
      if (type.rest === "drop") this.dropped++;
      else tree.set(name, this.part(name, type.rest, item));
    }
    return tree;
  }

  private variant(type: VariantsType, value: unknown): unknown {
    const literal = this.fieldsOf(value)[type.tag];
    const variant = type.variants.find((variant) => variant.literal === literal);
    if (!variant) {
      const literals = type.variants.map((variant) => variant.literal);
      this.enter(type.tag);
      throw this.expectedOneOf(literals, literal);
    }
    const tree = this.write(variant.type, value) as Map<unknown, unknown>;
    if (!this.isProtobuf) return tree;
    tree.delete(type.tag);
    return new Map([[variant.field, tree]]);
  }

  private fieldsOf(value: unknown): Record<string, unknown> {
    if (tagOf(value) !== "Object") throw this.expected("an object", value);
    return value as Record<string, unknown>;
  }

  /** Accepts only what is read back as the same value. Plain JSON is for others, and follows `JSON.stringify`. */
  private any(value: unknown): unknown {
    if (value === undefined || value === null || typeof value === "boolean" || typeof value === "string") {
      return value;
    }
    if (typeof value === "number") {
      return Number.isSafeInteger(value) && !Object.is(value, -0)
        ? value
        : this.float(value, this.isProtobuf);
    }
    if (Array.isArray(value)) return Array.from(value, (item, index) => this.part(index, ANY, item));
    if (tagOf(value) === "Uint8Array" && !this.isProtobuf) return value;
    const prototype = Object.getPrototypeOf(value);
    if (typeof value === "object" && (prototype === null || Object.getPrototypeOf(prototype) === null)) {
      return this.map({ kind: "record", key: { kind: "string" }, value: ANY }, value);
    }
    if (typeof value === "bigint") {
      const isLarge = !Number.isSafeInteger(Number(value));
      if (this.format === "json" || (isLarge && this.format === "item")) {
        return this.write({ kind: "bigint" }, value);
      }
    }
    const { toJSON } = value as { toJSON?: () => unknown };
    if (this.format === "json" && typeof toJSON === "function") return this.any(toJSON.call(value));
    throw this.expected("JSON data, because no schema describes it", value);
  }
}

function base64(bytes: Uint8Array): string {
  let text = "";
  for (let start = 0; start < bytes.length; start += BASE64_CHUNK_BYTES) {
    text += String.fromCharCode(...bytes.subarray(start, start + BASE64_CHUNK_BYTES));
  }
  return btoa(text);
}
