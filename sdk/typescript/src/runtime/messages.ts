// Describes schemas as the messages of the hello, and refuses what protobuf can't express.

import type { Field, ObjectType, Type, VariantsType } from "../schema/type.js";

type MessageType = ObjectType | VariantsType;

interface FieldShape {
  name: string;
  type: unknown;
  absent: "zero" | "omit" | "null";
  oneof: string | undefined;
  doc: string;
}

const SCALARS: Partial<Record<Type["kind"], string>> = {
  bool: "bool",
  int: "int",
  bigint: "int",
  float: "float",
  string: "string",
  bytes: "bytes",
  date: "time",
  timeText: "time",
  any: "json",
};
const COLLECTIONS = new Set(["list", "set", "record", "map"]);

/** A position in a schema, for errors. */
class Place {
  constructor(
    private readonly owner: string,
    private readonly path = "",
  ) {}

  at(name: string): Place {
    return new Place(this.owner, this.path ? `${this.path}.${name}` : name);
  }

  error(problem: string): TypeError {
    return new TypeError(`${this.owner}${this.path && `, field '${this.path}'`}: ${problem}`);
  }
}

export class Messages {
  readonly shapes: { name: string | undefined; doc: string; fields: FieldShape[] }[] = [];
  private readonly indexes = new Map<object, Map<string, number>>();

  /** Returns the index of a request, a response or an event. `owner` begins the errors. */
  add(type: Type, owner: string): number {
    const place = new Place(owner);
    if (type.kind !== "object" && type.kind !== "variants") {
      throw place.error(
        "a message is a z.object() or a z.discriminatedUnion(); write z.object({ value: .. })",
      );
    }
    const index = this.message(type, place);
    const shape = this.shapes[index];
    if (shape) shape.doc ||= type.doc;
    return index;
  }

  /** Like `add`, for a message whose name is stored with its values. */
  addTitled(type: Type, owner: string): number {
    const index = this.add(type, owner);
    if (this.shapes[index]?.name) return index;
    throw new Place(owner).error('the message needs a name; add .meta({ title: "Name" }) to its schema');
  }

  find(type: Type): number | undefined {
    return "identity" in type ? this.indexes.get(type.identity)?.get(labelOf(type)) : undefined;
  }

  /** `tag` is the discriminator of a variant, which protobuf has as the name of the variant's field. */
  private message(type: MessageType, place: Place, tag?: string): number {
    const known = this.indexes.get(type.identity) ?? new Map<string, number>();
    const label = labelOf(type, tag);
    let index = known.get(label);
    if (index !== undefined) return index;
    const shape = { name: type.title, doc: "", fields: [] as FieldShape[] };
    index = this.shapes.push(shape) - 1;
    this.indexes.set(type.identity, known.set(label, index));
    if (type.kind === "variants") {
      shape.fields = type.variants.map(({ field: name, type: variant }) => {
        const message = this.message(variant, place.at(name), type.tag);
        return { name, type: { message }, absent: "omit", oneof: type.tag, doc: variant.doc };
      });
    } else if (typeof type.rest === "object") {
      throw place.error("a message can't keep unknown fields; use z.object(), or z.record() for any keys");
    } else {
      const fields = type.fields.filter(({ name }) => name !== tag);
      shape.fields = fields.map((field) => this.field(field, place.at(field.name)));
    }
    return index;
  }

  private field({ name, type, doc, oneof }: Field, place: Place): FieldShape {
    if (type.kind !== "maybe") return { name, type: this.kind(type, place), absent: "zero", oneof, doc };
    const { inner, isNullable, isOptional, fallback } = type;
    const initial = fallback?.() ?? null;
    let absent: FieldShape["absent"] = isNullable ? "null" : isOptional || fallback ? "omit" : "zero";
    if (COLLECTIONS.has(inner.kind)) {
      const why = "protobuf can't tell an empty list or map from an absent one";
      if (isNullable)
        throw place.error(`${why}, so it can't be nullable; use an empty one, or wrap it in z.object()`);
      if (initial !== null && sizeOf(initial) > 0) {
        throw place.error(`${why}, so its default must be empty; fill it in the handler`);
      }
      absent = "zero";
    } else if (isNullable && initial !== null) {
      throw place.error(
        "protobuf can't tell null from an absent field, so remove .nullable() or the default",
      );
    }
    return { name, type: this.kind(inner, place), absent, oneof, doc };
  }

  private kind(type: Type, place: Place): unknown {
    switch (type.kind) {
      case "list":
      case "set":
        return { list: this.element(type.item, place) };
      case "record":
      case "map": {
        const hasIntegerKeys = type.key.kind === "int" || type.key.kind === "bigint";
        return { map: [hasIntegerKeys ? "int" : "string", this.element(type.value, place)] };
      }
      case "object":
      case "variants":
        return { message: this.message(type, place) };
      case "literals":
        if (type.values.every((value) => typeof value === "string")) return { enum: type.values };
        if (type.values.every((value) => typeof value === "boolean")) return "bool";
        if (type.values.every((value) => typeof value === "bigint" || Number.isInteger(value))) return "int";
        throw place.error(
          "the literals of a message's field must be all strings, all integers or all booleans",
        );
      case "tuple":
        throw place.error("protobuf has no tuples; use z.object() or z.array()");
      case "union":
        throw place.error("protobuf has no such union; use .nullable(), z.discriminatedUnion() or z.json()");
      default:
        return SCALARS[type.kind];
    }
  }

  private element(type: Type, place: Place): unknown {
    const isMaybe = type.kind === "maybe";
    const inner = isMaybe ? type.inner : type;
    if (COLLECTIONS.has(inner.kind) || (isMaybe && (type.isNullable || type.isOptional))) {
      throw place.error(
        "in protobuf, a list or map can't contain lists, maps or null; wrap them in z.object()",
      );
    }
    return this.kind(inner, place);
  }
}

function labelOf(type: MessageType, tag = ""): string {
  return `${type.title ?? ""}/${tag}`;
}

function sizeOf(collection: object): number {
  return (Symbol.iterator in collection ? [...(collection as Iterable<unknown>)] : Object.keys(collection))
    .length;
}
