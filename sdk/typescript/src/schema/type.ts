// The SDK's own description of a zod schema. It is plain data, so two copies of the SDK can share it.

/** A zod 4 schema. The SDK never imports zod, so any copy of zod fits, and so does `zod/mini`. */
export interface Schema<Out = unknown, In = unknown> {
  readonly _zod: { readonly output: Out; readonly input: In };
}

/** The type of the values that a schema returns. */
export type Output<S extends Schema> = S["_zod"]["output"];

/** The type of the values that a schema accepts. Fields with defaults are optional. */
export type Input<S extends Schema> = S["_zod"]["input"];

/** The result of a Standard Schema's validation. */
export interface Verdict {
  value?: unknown;
  issues?: readonly { message: string; path?: readonly unknown[] }[];
}

/**
 * Who applies a schema's conversions.
 *
 * - `stored`: nobody, because a handler writes back what it has read.
 * - `input`: the reader, as for a request, an event or a promise.
 * - `response`: the writer, because not all callers have the schema.
 */
export type Usage = "stored" | "input" | "response";

interface Checked {
  /** Runs zod's own validation. Present only if the schema has rules beyond its structure. */
  validate?: (value: unknown) => Verdict | Promise<Verdict>;
  /** Set only in the outermost type. */
  usage?: Usage;
  /**
   * Set in the outermost type of a schema with a transform, which has to run exactly once. zod then parses the
   * whole value, and the types describe only its encoded form: the output if `isOutput`, and else the input.
   */
  whole?: { parse: (value: unknown) => Verdict | Promise<Verdict>; isOutput: boolean };
}

export type Type = Checked &
  (
    | { kind: "bool" | "int" | "bigint" | "string" | "bytes" | "date" | "any" }
    | { kind: "float"; isFinite: boolean }
    | { kind: "timeText"; precision: number | undefined }
    | { kind: "literals"; values: unknown[] }
    | { kind: "list" | "set"; item: Type }
    | { kind: "tuple"; items: Type[] }
    | UnionType
    | MapType
    | ObjectType
    | VariantsType
    | MaybeType
  );

export interface MapType extends Checked {
  kind: "record" | "map";
  key: Type;
  value: Type;
}

export interface UnionType extends Checked {
  kind: "union";
  options: Type[];
}

interface Named extends Checked {
  /** The same for a schema and its copies with other metadata. */
  identity: object;
  title: string | undefined;
  doc: string;
}

export interface ObjectType extends Named {
  kind: "object";
  fields: Field[];
  /** What happens to other keys: they are dropped, refused, or kept with this type. */
  rest: "drop" | "refuse" | Type;
}

export interface Field {
  name: string;
  type: Type;
  doc: string;
  oneof: string | undefined;
}

/** A discriminated union of objects. */
export interface VariantsType extends Named {
  kind: "variants";
  tag: string;
  variants: Variant[];
}

export interface Variant {
  literal: string;
  /** The name of the variant's field in a protobuf message. */
  field: string;
  type: ObjectType;
}

/** A type that is optional or nullable, has a default, or is one side of a pipe. */
export interface MaybeType extends Checked {
  kind: "maybe";
  inner: Type;
  isOptional: boolean;
  isNullable: boolean;
  /** Returns a new copy of the default. */
  fallback: (() => unknown) | undefined;
  /** A codec can be reversed, and other pipes can't. */
  pipe?: "codec" | "oneWay";
}

/** Returns the types directly within a type, each with its name or index. `*` stands for any. */
export function partsOf(type: Type): [name: string | undefined, part: Type][] {
  switch (type.kind) {
    case "maybe":
      return [[undefined, type.inner]];
    case "union":
      return type.options.map((option) => [undefined, option]);
    case "variants":
      return type.variants.map((variant) => [undefined, variant.type]);
    case "list":
    case "set":
      return [["*", type.item]];
    case "record":
    case "map":
      return [["*", type.value]];
    case "tuple":
      return type.items.map((item, index) => [String(index), item]);
    case "object":
      return type.fields.map((field) => [field.name, field.type]);
    default:
      return [];
  }
}

/** Returns a type and all within it. */
export function walk(type: Type): Type[] {
  const found = new Set([type]);
  for (const one of found) for (const [, part] of partsOf(one)) found.add(part);
  return [...found];
}

export const ANY: Type = { kind: "any" };

/** The request or the response of a method that declares none. */
export const EMPTY: ObjectType = {
  kind: "object",
  identity: {},
  title: undefined,
  doc: "",
  fields: [],
  rest: "drop",
};

/** Returns the type of a message that the grid defines. */
export function messageOf(title: string, types: Record<string, Type>): ObjectType {
  const fields = Object.entries(types).map(([name, type]) => ({ name, type, doc: "", oneof: undefined }));
  return { kind: "object", identity: types, title, doc: "", fields, rest: "drop" };
}
