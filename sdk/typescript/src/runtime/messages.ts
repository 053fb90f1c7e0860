// Describes schemas as the messages of the hello, and refuses what protobuf can't express.

import { flatOf, isCollection, literalsOf, membersOf } from "../schema/protobuf.js";
import type { Field, ObjectType, Type, UnionType, VariantsType } from "../schema/type.js";

type MessageType = ObjectType | VariantsType;

interface FieldShape {
  name: string;
  type: unknown;
  absent: "zero" | "omit" | "null";
  oneof?: string;
  doc: string;
  rules?: { required: boolean; tracked: boolean; has_own_default: boolean };
}

interface MessageShape {
  name: string | undefined;
  doc: string;
  fields: FieldShape[];
  json?: { unwrap: true } | { tag: string; cases: Map<string, string> };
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
  readonly shapes: MessageShape[] = [];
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
    return this.define(type.identity, labelOf(type, tag), type.title, (shape) => {
      if (type.kind === "variants") {
        shape.json = {
          tag: type.tag,
          cases: new Map(type.variants.map(({ literal, field }) => [literal, field])),
        };
        return type.variants.map(({ field: name, type: variant }) => {
          const message = this.message(variant, place.at(name), type.tag);
          return { name, type: { message }, absent: "omit", oneof: type.tag, doc: variant.doc };
        });
      }
      if (typeof type.rest === "object") {
        throw place.error("a message can't keep unknown fields; use z.object(), or z.record() for any keys");
      }
      const fields = type.fields.filter(({ name }) => name !== tag);
      return fields.map((field) => this.field(field, place.at(field.name)));
    });
  }

  /** Returns the index of a message, and adds it if it is new. Its fields may refer to it. */
  private define(
    identity: object,
    label: string,
    name: string | undefined,
    fieldsOf: (shape: MessageShape) => FieldShape[],
  ): number {
    const known = this.indexes.get(identity) ?? new Map<string, number>();
    let index = known.get(label);
    if (index !== undefined) return index;
    const shape: MessageShape = { name, doc: "", fields: [] };
    index = this.shapes.push(shape) - 1;
    this.indexes.set(identity, known.set(label, index));
    shape.fields = fieldsOf(shape);
    return index;
  }

  private field({ name, type, doc, oneof }: Field, place: Place): FieldShape {
    const { inner, isNullable, isOptional, fallback } = flatOf(type);
    const isList = isCollection(inner) && !isNullable;
    const isAny = inner.kind === "any";
    // Protobuf has nothing for an empty list and for null. That matters if an absent field is something else.
    const initial = fallback?.();
    const isBlank = initial === undefined || (isList ? sizeOf(initial) === 0 : initial === null);
    const tracked = (isList || isNullable || isAny) && (fallback ? !isBlank : isOptional);
    const rules = {
      required: !(isNullable || isOptional || fallback || isAny),
      tracked,
      // Stored events have nothing for JSON that was absent.
      has_own_default: tracked && (fallback !== undefined || isAny),
    };
    const mayBeAbsent = !isList && (isOptional || fallback);
    const absent = isNullable || (isAny && tracked) ? "null" : mayBeAbsent ? "omit" : "zero";
    const kind = isCollection(inner) && isNullable ? this.wrapper(inner, place) : this.kind(inner, place);
    return { name, type: kind, absent, oneof, doc, rules };
  }

  /** Returns a message for a list, a map or a nullable item, where protobuf can't have one itself. */
  private wrapper(type: Type, place: Place, absent: "zero" | "null" = "zero"): unknown {
    const message = this.define(type, absent, undefined, (shape) => {
      shape.json = { unwrap: true };
      const kind = absent === "null" ? this.single(type, place) : this.kind(type, place);
      return [{ name: "value", type: kind, absent, doc: "" }];
    });
    return { message };
  }

  private union(type: UnionType, place: Place): number {
    const { members, tag } = membersOf(type);
    const repeated = members.find(({ name }, index) => members.findIndex((one) => one.name === name) < index);
    if (repeated) {
      const advice = 'give objects a literal field or .meta({ title: "Name" }), and wrap others in objects';
      throw place.error(`two options of its union would both be named '${repeated.name}'; ${advice}`);
    }
    return this.define(type.options, "", undefined, (shape) => {
      const types = members.map((member) => flatOf(member.type).inner);
      const objects = types.filter((one) => one.kind === "object");
      const hasType = objects.some(({ fields }) => fields.some(({ name }) => name === "type"));
      const cases = objects.flatMap((object, index) => {
        const values =
          tag === undefined ? [object.title?.split(".").at(-1) ?? "object"] : literalsOf(object, tag);
        return values.map((value): [string, string] => [String(value), members[index]?.name ?? ""]);
      });
      const tagged = { tag: tag ?? (hasType ? "_type" : "type"), cases: new Map(cases) };
      shape.json = objects.length === types.length ? tagged : { unwrap: true };
      return members.map(({ name }, index) => {
        const kind = this.single(types[index] as Type, place.at(name));
        return { name, type: kind, absent: "omit", oneof: "kind", doc: "" };
      });
    });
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
        return { message: this.union(type, place) };
      default:
        return SCALARS[type.kind];
    }
  }

  private element(type: Type, place: Place): unknown {
    const { inner, isNullable, isOptional } = flatOf(type);
    const mayBeNull = (isNullable || isOptional) && inner.kind !== "any";
    return mayBeNull ? this.wrapper(inner, place, "null") : this.single(inner, place);
  }

  private single(type: Type, place: Place): unknown {
    return isCollection(type) ? this.wrapper(type, place) : this.kind(type, place);
  }
}

function labelOf(type: MessageType, tag = ""): string {
  return `${type.title ?? ""}/${tag}`;
}

function sizeOf(collection: unknown): number {
  const object = Object(collection);
  return (Symbol.iterator in object ? [...object] : Object.keys(object)).length;
}
