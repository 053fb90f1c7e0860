// The data and the promises that an agent type declares.

import { compile } from "./schema/compile.js";
import { describe, problemOf } from "./schema/conversion.js";
import { read } from "./schema/read.js";
import type { Output, Schema, Type } from "./schema/type.js";

/** An entity or a promise with a schema. A key that ends with `*` declares a whole family. */
export class Keyed<Kind extends string, S extends Schema> {
  /** @internal */
  readonly type: Type;

  /** @internal */
  constructor(
    readonly kind: Kind,
    readonly key: string,
    readonly schema: S,
    /** @internal */
    readonly isFamily = typeof key === "string" && key.endsWith("*"),
  ) {
    if (typeof key !== "string") {
      throw new TypeError(`${kind}() takes a name and a schema, as in ${kind}("count", z.int())`);
    }
    this.type = compile(
      schema,
      `${kind}("${key}")`,
      kind === "value" || kind === "list" ? "stored" : "input",
    );
  }

  /** Returns the member of a family, with `name` in place of the `*`. */
  at(name: string | number | bigint): Keyed<Kind, S> {
    if (!this.isFamily) {
      throw new TypeError(`'${this.key}' is not a family; declare it with a key such as '${this.key}/*'`);
    }
    if (!["string", "number", "bigint"].includes(typeof name)) {
      throw new TypeError(`a member of '${this.key}' is named by a string, not by ${describe(name)}`);
    }
    return new Keyed(this.kind, `${this.key.slice(0, -1)}${name}`, this.schema, false);
  }
}

export type Value<S extends Schema = Schema> = Keyed<"value", S>;
export type List<S extends Schema = Schema> = Keyed<"list", S>;
export type PromiseType<S extends Schema = Schema> = Keyed<"promise", S>;
export type NamedPromise<S extends Schema = Schema> = Keyed<"namedPromise", S>;
export type Signal<S extends Schema = Schema> = Keyed<"signal", S>;
/** Exported as `Output`. */
export type ActionOutput<S extends Schema = Schema> = Keyed<"output", S>;

/** What `implement` takes in its list. */
export type Declaration = Value | List | PromiseType | NamedPromise | Signal | ActionOutput | EventSourced;

/** Declares an entity with a single value. While the entity is empty, the schema's default applies. */
export function value<S extends Schema>(key: string, schema: S): Value<S> {
  return new Keyed("value", key, schema);
}

/** Declares an entity with a list of items. The cost of an append or a read does not depend on its length. */
export function list<S extends Schema>(key: string, item: S): List<S> {
  return new Keyed("list", key, item);
}

/** Declares a kind of promise that an outside system completes. The grid refuses JSON of another shape. */
export function promise<S extends Schema>(label: string, schema: S): PromiseType<S> {
  return new Keyed("promise", label, schema);
}

/** Declares a promise that one handler of an agent completes, and for which its other handlers wait. */
export function namedPromise<S extends Schema>(name: string, schema: S): NamedPromise<S> {
  return new Keyed("namedPromise", name, schema);
}

/** Declares a queue of values that handlers of an agent send, and others wait for. Each value ends one wait. */
export function signal<S extends Schema>(name: string, schema: S): Signal<S> {
  return new Keyed("signal", name, schema);
}

/**
 * Declares a channel from an agent's running actions to its streams. Chunks are not stored, and are dropped a
 * minute after their attempt has ended. So let the action also return its whole result.
 */
export function output<S extends Schema>(name: string, schema: S): ActionOutput<S> {
  return new Keyed("output", name, schema);
}

export interface EventSourcedOptions<State extends Schema, Event extends Schema> {
  state: State;
  /** Returns the state without events. Needed unless all fields of `state` have defaults. */
  initial?(): Output<State>;
  /** An object or a discriminated union, with a title. */
  event: Event;
  /** Raise it when `apply` or the state's fields change. The default is 1. */
  version?: number;
  /** The topic to which each event is also published. */
  topic?: string;
  /** Earlier full names of the event's message. */
  formerNames?: readonly string[];
  /** Changes the state in place, or returns the new one. May depend on nothing but its arguments. */
  // biome-ignore lint/suspicious/noConfusingVoidType: a function without `return` must fit.
  apply(state: Output<State>, event: Output<Event>): Output<State> | void;
}

/** A state that is folded from an agent's events. */
export interface EventSourced<State extends Schema = Schema, Event extends Schema = Schema> {
  readonly kind: "eventSourced";
  readonly options: EventSourcedOptions<State, Event>;
  /** @internal */
  readonly stateType: Type;
  /** @internal */
  readonly eventType: Type;
  /** @internal */
  initial(): unknown;
}

/** Declares a state that is folded from events. A type can have one. */
export function eventSourced<State extends Schema, Event extends Schema>(
  options: EventSourcedOptions<State, Event>,
): EventSourced<State, Event> {
  const stateType = compile(options.state, "the state of eventSourced()");
  const eventType = compile(options.event, "the event of eventSourced()", "input");
  if (typeof options.apply !== "function") throw new TypeError("eventSourced() needs apply(state, event)");
  const ofDefaults = () => read(stateType, stateType.kind === "object" ? new Map() : undefined, "item");
  try {
    if (!options.initial) ofDefaults();
  } catch (error) {
    const advice = "give each field a default, or pass initial: () => ({ .. })";
    throw new TypeError(`eventSourced() has no state to begin with (${problemOf(error)}); ${advice}`);
  }
  return { kind: "eventSourced", options, stateType, eventType, initial: options.initial ?? ofDefaults };
}

/** Returns the key of a declaration, unless an untyped caller has passed something else. */
export function keyOf(declared: Keyed<string, Schema>, ...kinds: string[]): string {
  if (!kinds.includes(declared?.kind)) {
    const found = declared?.kind ? `${declared.kind}("${declared.key}")` : describe(declared);
    throw new TypeError(`expected the result of ${kinds.join("() or ")}(), found ${found}`);
  }
  if (declared.isFamily) throw new TypeError(`'${declared.key}' is a family; select a member with .at(name)`);
  return declared.key;
}
