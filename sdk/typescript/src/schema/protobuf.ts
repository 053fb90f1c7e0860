// How the types that protobuf lacks are arranged in messages: unions in oneofs, and nested lists in wrappers.

import type { ObjectType, Type, UnionType } from "./type.js";

/** A type without its layers of null, absence and defaults. */
export interface Flat {
  inner: Type;
  isNullable: boolean;
  isOptional: boolean;
  fallback: (() => unknown) | undefined;
}

/** An option of a union, with the name of its field in the oneof. */
export interface Member {
  name: string;
  type: Type;
}

export interface Members {
  members: Member[];
  /** The field by whose literals the options tell themselves apart. */
  tag: string | undefined;
}

const COLLECTIONS = new Set(["list", "set", "record", "map"]);
const MEMBER_NAMES: Partial<Record<Type["kind"], string>> = {
  bool: "boolean",
  int: "integer",
  bigint: "integer",
  float: "number",
  string: "text",
  date: "timestamp",
  timeText: "timestamp",
  literals: "literal",
  set: "list",
  record: "map",
  any: "json",
};

const flats = new WeakMap<Type, Flat>();
const memberLists = new WeakMap<Type, Members>();

export function isCollection(type: Type): boolean {
  return COLLECTIONS.has(type.kind);
}

export function flatOf(type: Type): Flat {
  let flat = flats.get(type);
  if (!flat) {
    flat = flattened(type);
    flats.set(type, flat);
  }
  return flat;
}

/** Returns the number of messages with one field `value` around a value. */
export function wrappersOf(type: Type, place: "field" | "item" | "member"): number {
  const { inner, isNullable, isOptional } = flatOf(type);
  if (inner.kind === "any") return 0;
  if (place === "field") return Number(isNullable && isCollection(inner));
  return Number(isCollection(inner)) + Number(place === "item" && (isNullable || isOptional));
}

/** Returns the options of a union other than null, with those of nested unions. */
export function membersOf(union: UnionType): Members {
  let known = memberLists.get(union);
  if (!known) {
    const types = union.options.flatMap(optionsOf);
    const objects = types.map((type) => flatOf(type).inner).filter((type) => type.kind === "object");
    const tag = objects.length === types.length ? tagOf(objects) : undefined;
    known = { members: types.map((type) => ({ name: nameOf(flatOf(type).inner, tag), type })), tag };
    memberLists.set(union, known);
  }
  return known;
}

/** Returns the name by which an item tells an option of a union from the others. */
export function optionNameOf(option: Type): string {
  return nameOf(flatOf(option).inner, undefined);
}

/** Returns the values that an object's field can have, if they are literals. */
export function literalsOf(object: ObjectType, name: string): unknown[] {
  const field = object.fields.find((one) => one.name === name);
  const type = field && flatOf(field.type).inner;
  return type?.kind === "literals" ? type.values : [];
}

function flattened(type: Type): Flat {
  const plain = { inner: type, isNullable: false, isOptional: false, fallback: undefined };
  if (type.kind === "maybe") {
    const { inner, isNullable, isOptional, fallback } = flatOf(type.inner);
    return {
      inner,
      isNullable: isNullable || type.isNullable,
      isOptional: isOptional || type.isOptional,
      fallback: type.fallback ?? fallback,
    };
  }
  if (type.kind === "literals" && type.values.includes(null)) {
    const values = type.values.filter((value) => value !== null);
    return { ...plain, inner: { kind: "literals", values }, isNullable: true };
  }
  if (type.kind !== "union") return plain;
  const [only, second] = type.options.flatMap(optionsOf);
  const isNullable = type.options.some((option) => flatOf(option).isNullable);
  return { ...plain, inner: only && !second ? flatOf(only).inner : type, isNullable };
}

function optionsOf(option: Type): Type[] {
  const { inner } = flatOf(option);
  if (inner.kind === "union") return inner.options.flatMap(optionsOf);
  if (inner.kind === "variants") return inner.variants.map((variant) => variant.type);
  return inner.kind === "literals" && inner.values.length === 0 ? [] : [option];
}

function tagOf(objects: ObjectType[]): string | undefined {
  const isTag = (name: string) => {
    const values = objects.map((object) => literalsOf(object, name));
    return values.every((own) => own.length > 0) && new Set(values.flat()).size === values.flat().length;
  };
  return objects[0]?.fields.map(({ name }) => name).find(isTag);
}

/** The name must not depend on the order of the options, because stored messages refer to it. */
function nameOf(type: Type, tag: string | undefined): string {
  if (type.kind !== "object") return MEMBER_NAMES[type.kind] ?? type.kind;
  const [literal] = tag === undefined ? [] : literalsOf(type, tag);
  const given = typeof literal === "string" ? literal : literal !== undefined && `${tag}_${literal}`;
  const words = (given || type.title?.split(".").at(-1) || "object").replace(/(?<=[a-z\d])(?=[A-Z])/g, "_");
  return words
    .replace(/\W/g, "_")
    .replace(/^(?=\d)/, "case_")
    .toLowerCase();
}
