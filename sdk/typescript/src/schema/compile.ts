// Reads zod's definitions, as documented at https://zod.dev/packages/core.

import {
  type Field,
  type ObjectType,
  type Schema,
  type Type,
  type Usage,
  type Variant,
  type Verdict,
  walk,
} from "./type.js";

interface Definition {
  type: string;
  format?: string;
  checks?: Zod[];
  innerType: Zod;
  in: Zod;
  out: Zod;
  reverseTransform?: unknown;
  element: Zod;
  keyType: Zod;
  valueType: Zod;
  items: Zod[];
  rest?: Zod | null;
  options: Zod[];
  discriminator?: string;
  shape: Record<string, Zod>;
  catchall?: Zod;
  local?: boolean;
  precision?: number | null;
  fn?: (value: unknown) => unknown;
}

interface Metadata {
  id?: string;
  title?: string;
  description?: string;
  oneof?: string;
}

interface Zod {
  _zod: { def: Definition; values?: Set<unknown>; innerType: Zod };
  "~standard": { validate(value: unknown): Verdict | Promise<Verdict> };
  meta?(): Metadata | undefined;
}

const WRAPPERS = new Set([
  "optional",
  "nullable",
  "default",
  "prefault",
  "nonoptional",
  "readonly",
  "lazy",
  "pipe",
]);
const INTEGER_FORMATS = new Set(["safeint", "int32", "uint32"]);
const JSON_OPTIONS = "array,boolean,null,number,record,string";
const NOT_STORED =
  "a stored value would be converted again whenever it is read; declare the stored form, and convert it in the handler";
const ADVICE: Record<string, string> = {
  transform: "its result has no schema; write one, as in z.string().transform(..).pipe(z.number())",
  catch: "it would hide unreadable data; use .default()",
  intersection: "combine objects with .extend()",
  custom: "z.instanceof(Uint8Array) is the only supported class; describe the data with z.object()",
};

/** The side of the pipes that a type describes. A stored type has no pipes. */
type Side = "stored" | "in" | "out";

/** A position in a schema. */
interface At {
  place: string;
  path: string;
  side: Side;
}

const compiled: Record<Side | Usage, WeakMap<object, Type>> = {
  stored: new WeakMap(),
  in: new WeakMap(),
  out: new WeakMap(),
  input: new WeakMap(),
  response: new WeakMap(),
};
/** The output of an object is another message than its input. */
const outputIdentities = new WeakMap<object, object>();

/** Returns the type of a schema. Errors begin with `place`, and name the field. */
export function compile(schema: Schema, place: string, usage: Usage = "stored"): Type {
  const zod = schema as unknown as Zod;
  if (usage === "stored") return typeOf(zod, { place, path: "", side: "stored" });
  let type = compiled[usage].get(zod);
  if (type) return type;
  type = typeOf(zod, { place, path: "", side: "in" });
  const pipes = walk(type).map((part) => part.kind === "maybe" && part.pipe);
  const isOutput = usage === "response" && pipes.includes("oneWay");
  if (isOutput) type = typeOf(zod, { place, path: "", side: "out" });
  const parse = pipes.some(Boolean) && validator(zod);
  const isPipeOnly = parse && type.kind === "maybe" && !type.isOptional && !type.isNullable && !type.fallback;
  const outermost = isPipeOnly && type.kind === "maybe" ? type.inner : type;
  type = { ...outermost, usage, ...(parse && { whole: { parse, isOutput } }) };
  compiled[usage].set(zod, type);
  return type;
}

/** Returns a schema of the SDK itself, which has no zod behind it. */
export function builtIn<T>(type: Type): Schema<T, T> {
  return { _zod: { builtIn: type } } as unknown as Schema<T, T>;
}

function typeOf(schema: Zod, at: At): Type {
  const internals = schema?._zod as (Zod["_zod"] & { builtIn?: Type }) | undefined;
  if (internals?.builtIn) return internals.builtIn;
  if (!internals?.def) {
    const advice =
      schema && "_def" in Object(schema) ? "install zod 4" : "write one such as z.object({ .. })";
    throw unsupported(at, `this is not a schema of zod 4; ${advice}`);
  }
  if (WRAPPERS.has(internals.def.type)) return unwrap(schema, at);
  const known = compiled[at.side].get(schema);
  if (known) return known;
  // A recursive schema refers to this object before it is complete.
  const type = {} as Type;
  compiled[at.side].set(schema, type);
  try {
    if (hasRules(internals.def)) type.validate = validator(schema);
    return Object.assign(type, structureOf(schema, at));
  } catch (error) {
    compiled[at.side].delete(schema);
    throw error;
  }
}

function unwrap(outer: Zod, at: At): Type {
  const layers = layersOf(outer, at.side);
  const pipes = layers.map((layer) => layer._zod.def).filter((def) => def?.type === "pipe");
  if (pipes.length > 0 && at.side === "stored") throw unsupported(at, NOT_STORED);
  const pipe =
    pipes.length === 0 ? undefined : pipes.every((def) => def.reverseTransform) ? "codec" : "oneWay";
  const innermost = layers.pop() as Zod;
  const inner = typeOf(innermost, at);
  const kinds = layers.map((layer) => layer._zod.def.type);
  const hasDefault = kinds.includes("default") || kinds.includes("prefault");
  const isOptional = kinds.find((kind) => kind.endsWith("optional")) === "optional";
  const isNullable = kinds.includes("nullable") || (kinds.length > 0 && acceptsNull(innermost));
  const validate = layers.some((layer) => hasRules(layer._zod.def)) ? validator(outer) : undefined;
  if (!hasDefault && !isOptional && !kinds.includes("nullable") && !validate && !pipe) return inner;
  const fallback = () => {
    const { value } = outer["~standard"].validate(undefined) as Verdict;
    // zod copies only the top level, so a handler could change the default of later turns.
    return typeof value === "object" ? structuredClone(value) : value;
  };
  return {
    kind: "maybe",
    inner,
    isOptional,
    isNullable,
    fallback: hasDefault ? fallback : undefined,
    validate,
    pipe,
  };
}

function acceptsNull(schema: Zod): boolean {
  const { def, values } = schema._zod;
  if (def?.type === "union") return def.options.some(acceptsNull);
  return def?.type === "nullable" || (values?.has(null) ?? false);
}

/** Returns the schema and all that it wraps, from the outside in. */
function layersOf(outer: Zod, side: Side): Zod[] {
  const layers = [outer];
  for (let layer = outer; WRAPPERS.has(layer._zod.def?.type); layers.push(layer)) {
    const { def } = layer._zod;
    // The input of `z.preprocess` has no schema, so it is encoded like its output.
    if (def.type === "pipe")
      layer = side === "out" || def.in._zod.def.type === "transform" ? def.out : def.in;
    else layer = def.type === "lazy" ? layer._zod.innerType : def.innerType;
  }
  return layers;
}

function structureOf(schema: Zod, at: At): Type {
  const { def, values } = schema._zod;
  const part = (inner: Zod) => typeOf(inner, at);
  const formats = [def, ...(def.checks ?? []).map((check) => check._zod.def)];
  switch (def.type) {
    case "boolean":
      return { kind: "bool" };
    case "number":
      if (formats.some(({ format }) => INTEGER_FORMATS.has(format ?? ""))) return { kind: "int" };
      return { kind: "float", isFinite: true };
    case "bigint":
    case "date":
      return { kind: def.type };
    case "string": {
      const time = formats.find(({ format, local }) => format === "datetime" && !local);
      return time ? { kind: "timeText", precision: time.precision ?? undefined } : { kind: "string" };
    }
    case "template_literal":
      return { kind: "string", validate: validator(schema) };
    case "any":
    case "unknown":
      return { kind: "any" };
    case "enum":
    case "literal":
    case "null":
      return { kind: "literals", values: [...(values ?? [])] };
    case "array":
      return { kind: "list", item: part(def.element) };
    case "set":
      return { kind: "set", item: part(def.valueType) };
    case "tuple":
      if (def.rest) throw unsupported(at, "a tuple with a rest is not supported; use z.array()");
      return { kind: "tuple", items: def.items.map(part) };
    case "record":
    case "map":
      return mapOf(schema, at);
    case "object":
      return objectOf(schema, at);
    case "union":
      return unionOf(schema, at);
    default: {
      if (def.type === "custom" && isBytes(def)) return { kind: "bytes" };
      const advice = ADVICE[def.type] ?? "use a schema of plain data";
      throw unsupported(at, `a schema of the type '${def.type}' is not supported: ${advice}`);
    }
  }
}

function mapOf(schema: Zod, at: At): Type {
  const { type, keyType, valueType } = schema._zod.def;
  const key = typeOf(keyType, at);
  const isText = key.kind === "literals" && key.values.every((value) => typeof value === "string");
  if (!isText && key.kind !== "string" && key.kind !== "int" && key.kind !== "bigint") {
    throw unsupported(at, `the keys of a ${type} must be z.string(), z.enum(), z.int() or z.bigint()`);
  }
  const map: Type = { kind: type as "record" | "map", key, value: typeOf(valueType, at) };
  // A record over an enum needs all of its keys.
  return isText ? { ...map, validate: validator(schema) } : map;
}

function objectOf(schema: Zod, at: At): ObjectType {
  const { shape, catchall } = schema._zod.def;
  const fields = Object.entries(shape).map(([name, inner]): Field => {
    const type = typeOf(inner, { ...at, path: at.path ? `${at.path}.${name}` : name });
    const { description, oneof }: Metadata = Object.assign(
      {},
      ...layersOf(inner, at.side).reverse().map(metadataOf),
    );
    return { name, type, doc: description ?? "", oneof };
  });
  const isStrict = catchall?._zod.def.type === "never";
  const rest = isStrict ? "refuse" : catchall ? typeOf(catchall, at) : "drop";
  return { kind: "object", ...namesOf(schema, at.side), fields, rest };
}

function unionOf(schema: Zod, at: At): Type {
  const { def, values } = schema._zod;
  const kinds = def.options.map((option) => option._zod.def.type);
  const refersBack = ({ _zod }: Zod) => _zod.def.element?._zod.innerType === schema;
  if (kinds.toSorted().join() === JSON_OPTIONS && def.options.some(refersBack)) {
    return { kind: "any", validate: validator(schema) };
  }
  if (kinds.toSorted().join() === "nan,number") {
    const number = def.options[kinds.indexOf("number")] as Zod;
    return {
      kind: "float",
      isFinite: false,
      ...(hasRules(number._zod.def) && { validate: validator(schema) }),
    };
  }
  if (values) return { kind: "literals", values: [...values] };
  const options = def.options.map((option) => typeOf(option, at));
  const tag = def.discriminator;
  const variants = def.options.flatMap(({ _zod }, index): Variant[] => {
    const [literal, ...others] = (tag !== undefined && _zod.def.shape?.[tag]?._zod.values) || [];
    if (typeof literal !== "string" || others.length > 0) return [];
    return [{ literal, field: literal.replace(/\W/g, "_"), type: options[index] as ObjectType }];
  });
  if (tag === undefined || variants.length < options.length) return { kind: "union", options };
  return { kind: "variants", ...namesOf(schema, at.side), tag, variants };
}

function isBytes({ fn }: Definition): boolean {
  try {
    return fn?.(new Uint8Array()) === true && !fn({}) && !fn(new Int8Array());
  } catch {
    return false;
  }
}

function hasRules({ checks, format }: Definition): boolean {
  return (checks?.length ?? 0) > 0 || (format !== undefined && format !== "safeint");
}

function validator(schema: Zod): Type["validate"] {
  return (value) => schema["~standard"].validate(value);
}

function namesOf(schema: Zod, side: Side) {
  const { id, title, description } = metadataOf(schema);
  const { def } = schema._zod;
  if (side === "out" && !outputIdentities.has(def)) outputIdentities.set(def, {});
  return {
    identity: (side === "out" && outputIdentities.get(def)) || def,
    title: title ?? id,
    doc: description ?? "",
  };
}

function metadataOf(schema: Zod): Metadata {
  // The schemas of zod/mini have no method for their metadata.
  const shared = globalThis as { __zod_globalRegistry?: { get(schema: Zod): Metadata | undefined } };
  return schema.meta?.() ?? (schema._zod.def && shared.__zod_globalRegistry?.get(schema)) ?? {};
}

function unsupported({ place, path }: At, problem: string): TypeError {
  return new TypeError(`${place}${path && `, field '${path}'`}: ${problem}`);
}
