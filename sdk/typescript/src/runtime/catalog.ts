// The hello, and the positions by which later messages refer to its types, methods and messages.

import {
  type AgentType,
  declaredTypes,
  IMPLEMENTED,
  type Implementation,
  type Implemented,
  type Method,
  nameOf,
} from "../agent.js";
import type { EventSourced, List, PromiseType, Value } from "../declarations.js";
import { compile } from "../schema/compile.js";
import { ANY, type Type } from "../schema/type.js";
import { Hooks } from "./hooks.js";
import type { Message } from "./link.js";
import { Messages } from "./messages.js";
import { millisecondsOf } from "./payloads.js";
import { storedShapes } from "./stored.js";

const PROTOCOL = 1;
/** Older nodes refuse this version, and would ignore the option. */
const PROTOCOL_WITH_TRANSACTIONS = 2;
export const SDK = "typescript 0.2.0";

/** One version of a type that this worker runs. */
export interface Hosted extends Implemented {
  readonly entities: readonly (Value | List)[];
  readonly promises: readonly PromiseType[];
  readonly events: EventSourced | undefined;
  /** The positions of the values that a run gets in advance, by key. */
  readonly values: ReadonlyMap<string, number>;
  /** The indexes of the messages that handlers may publish. */
  readonly publishes: readonly number[];
}

export class Catalog {
  readonly messages = new Messages();
  /** The hosted types come first, so these have the indexes of the hello. */
  readonly hosted: readonly Hosted[];
  readonly hooks: Hooks;
  readonly methods: { method: Method; hosted: Hosted | undefined }[] = [];
  private readonly types: { name: string }[] = [];
  private readonly ids = new Map<Method, number>();

  constructor(implementations: readonly Implementation[]) {
    const implemented = [...new Set(implementations.map((implementation) => implementation[IMPLEMENTED]))];
    this.hosted = implemented.map((one) => this.host(one));
    this.hooks = new Hooks(implemented.map((one) => one.options));
    for (const type of declaredTypes()) {
      if (!implemented.some((one) => one.type === type)) this.types.push(this.describe(type, undefined));
    }
  }

  hello(): Message {
    const hasTransactions = this.methods.some(({ method, hosted }) => hosted && method.options.transaction);
    const protocol = hasTransactions ? PROTOCOL_WITH_TRANSACTIONS : PROTOCOL;
    const hello = { protocol, sdk: SDK, messages: this.messages.shapes, types: this.types };
    return ["hello", { ...hello, has_stop_hooks: this.hooks.hasStopHooks, overlaps: true }];
  }

  idOf(method: Method): number {
    const id = this.ids.get(method);
    if (id !== undefined) return id;
    throw new TypeError(
      `${method.agentType} was declared too late; call agent(..) at the top level of a module`,
    );
  }

  /** Returns the index of the newest hosted version of a type. */
  indexOf(name: string): number {
    const versions = this.hosted.filter(({ type }) => type.name === name);
    const [newest] = versions.sort((a, b) => (b.options.version ?? 1) - (a.options.version ?? 1));
    if (newest) return this.hosted.indexOf(newest);
    throw new TypeError(`${name} is not hosted; pass its implementation to the test grid`);
  }

  private host(implemented: Implemented): Hosted {
    const { type, declarations, options } = implemented;
    const entities = declarations.filter((one) => one.kind === "value" || one.kind === "list");
    const promises = declarations.filter((one) => one.kind === "promise");
    const [events, second] = declarations.filter((one) => one.kind === "eventSourced");
    if (second) throw new TypeError(`${type.name} declares two event-sourced states; a type can have one`);
    const repeated = entities.find(({ key }, index) => entities.findIndex((one) => one.key === key) < index);
    if (repeated) throw new TypeError(`${type.name} declares the entity '${repeated.key}' twice`);
    const values = entities
      .filter(({ kind, isFamily }) => kind === "value" && !isFamily)
      .map(({ key }) => key);
    const publishes = (options.publishes ?? []).map((schema, index) => {
      const owner = `publishes[${index}] of ${type.name}`;
      return this.messages.addTitled(compile(schema, owner, "input"), owner);
    });
    const positions = new Map(values.map((key, index) => [key, index]));
    const hosted = { ...implemented, entities, promises, events, values: positions, publishes };
    const shape = {
      ...this.describe(type, hosted),
      hosted: true,
      version: options.version ?? 1,
      eager: options.eager ?? false,
      reentrant: options.reentrant ?? false,
      releases: options.releaseWhileWaiting ?? false,
      send_attempts_max: options.sendAttemptsMax ?? 0,
      send_retry_ms_min: options.sendRetryMsMin ?? 0,
      send_retry_ms_max: options.sendRetryMsMax ?? 0,
      topics: (options.topics ?? []).map(({ name, partitions = 0, compact = false, retain = "" }) => {
        return { name, partitions, compact, retain };
      }),
      indexes: options.indexes ?? [],
      expire_after_ms:
        options.expireAfterMs === undefined ? null : millisecondsOf("expireAfterMs", options.expireAfterMs),
      publishes,
      events: events && {
        message: this.messages.addTitled(events.eventType, `the event of ${type.name}`),
        version: events.options.version ?? 1,
        topic: events.options.topic,
        former_names: events.options.formerNames ?? [],
      },
      entities: entities.map(({ key }) => key),
      values,
      promises: promises.map(({ key }) => key),
      stored: storedShapes([
        ...entities.map(({ key, type }): [string, Type] => [key, type]),
        ["state", events?.stateType ?? ANY],
      ]),
    };
    this.types.push(shape);
    return hosted;
  }

  private describe(type: AgentType, hosted: Hosted | undefined) {
    const methods = type.methods.map((method) => {
      this.ids.set(method, this.methods.push({ method, hosted }) - 1);
      const { doc = "", readOnly = false, stream = false, subscribe, http } = method.options;
      const message = (part: string, type: Type) =>
        this.messages.add(type, `the ${part} of ${nameOf(method)}`);
      return {
        name: method.name,
        doc,
        request: message("request", method.request),
        response: message("response", method.response),
        read_only: readOnly || stream,
        streams: stream,
        transaction: method.options.transaction ?? false,
        internal: method.options.internal ?? false,
        subscribe: subscribe && {
          topic: subscribe.topic,
          format: subscribe.format,
          from: subscribe.from,
          id_header: subscribe.idHeader ?? "",
          key: subscribe.key,
        },
        http: http && {
          headers: http.headers ?? [],
          id_header: http.idHeader ?? "",
          id_field: http.idField ?? "",
          body_bytes_max: http.bodyBytesMax ?? 0,
          wait_ms: http.waitMs ?? 0,
        },
      };
    });
    return { name: type.name, doc: type.doc, methods };
  }
}

/** Returns whether a key fits one of these declarations. */
export function isDeclared(
  declarations: readonly { key: string; isFamily: boolean }[],
  key: string,
): boolean {
  return declarations.some((one) => (one.isFamily ? key.startsWith(one.key.slice(0, -1)) : key === one.key));
}

export function isImplementation(value: unknown): value is Implementation {
  return typeof value === "object" && value !== null && IMPLEMENTED in value;
}
