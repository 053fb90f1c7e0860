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

interface Checked {
  /** Runs zod's own validation. Present only if the schema has rules beyond its structure. */
  validate?: (value: unknown) => Verdict | Promise<Verdict>;
}

export type Type = Checked &
  (
    | { kind: "bool" | "int" | "bigint" | "string" | "bytes" | "date" | "any" }
    | { kind: "float"; isFinite: boolean }
    | { kind: "timeText"; precision: number | undefined }
    | { kind: "literals"; values: unknown[] }
    | { kind: "list" | "set"; item: Type }
    | { kind: "tuple"; items: Type[] }
    | { kind: "union"; options: Type[] }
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

/** A type that is optional or nullable, or has a default. */
export interface MaybeType extends Checked {
  kind: "maybe";
  inner: Type;
  isOptional: boolean;
  isNullable: boolean;
  /** Returns a new copy of the default. */
  fallback: (() => unknown) | undefined;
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
