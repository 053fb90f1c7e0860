// Agent types: their methods, the calls of those methods, and their implementations.

import type { Context } from "./context.js";
import type { Declaration } from "./declarations.js";
import {
  HTTP_SCHEMAS,
  type HttpOptions,
  type HttpRequest,
  type HttpResponse,
  type HttpResult,
} from "./http.js";
import { observer } from "./observer.js";
import { compile } from "./schema/compile.js";
import { describe } from "./schema/conversion.js";
import { EMPTY, type Input, type Output, type Schema, type Type } from "./schema/type.js";
import type { Updates } from "./updates.js";

export interface MethodOptions {
  /** An object or a discriminated union. Without one, the request is empty. */
  request?: Schema;
  /** Like `request`. Without one, the handler returns nothing. */
  response?: Schema;
  /** The name of the rpc. The default is the method's name with a capital. */
  name?: string;
  doc?: string;
  readOnly?: boolean;
  /** The effects of the handler and of all that it calls are committed together, or not at all. */
  transaction?: boolean;
  /** The method is for agents and administrators. Other clients need an access rule that names it. */
  internal?: boolean;
  /** The method is read-only, and its handler returns `Updates`. */
  stream?: boolean;
  subscribe?: Subscription;
  /** The request is then an `HttpRequest`, and the response an `HttpResponse`. */
  http?: HttpOptions;
}

/** Delivers the records of a topic to a method. */
export interface Subscription {
  topic: string;
  format?: "protobuf" | "json";
  from?: "beginning" | "end";
  /** The header whose value identifies repeated records. */
  idHeader?: string;
  /** The request's field that selects the agent, instead of the record's key. */
  key?: string;
}

export interface ImplementationOptions {
  /** From 1, which is the default. */
  version?: number;
  eager?: boolean;
  /** Accepts calls from the call chain for which the current turn waits. */
  reentrant?: boolean;
  /** A wait commits the changes so far, and lets other messages run. */
  releaseWhileWaiting?: boolean;
  /** An agent whose data has not changed for this time is deleted. */
  expireAfterMs?: number;
  sendAttemptsMax?: number;
  sendRetryMsMin?: number;
  sendRetryMsMax?: number;
  /** Topics that the grid creates. `retain` is a duration such as `7d`. */
  topics?: readonly { name: string; partitions?: number; compact?: boolean; retain?: string }[];
  /** Paths such as `state.cents`. */
  indexes?: readonly string[];
  /** The schemas for `ctx.publish`, each with a title. */
  publishes?: readonly Schema[];
  /** Runs in each worker before its first turn, for example to open a pool. It may be asynchronous. */
  onStart?: () => unknown;
  /** Runs in each worker after its last turn. */
  onStop?: () => unknown;
}

export type Methods = Record<string, MethodOptions>;

type Empty = Record<string, never>;
type RequestIn<M> = M extends { http: HttpOptions }
  ? Partial<HttpRequest>
  : M extends { request: infer S extends Schema }
    ? Input<S>
    : Empty;
type RequestOut<M> = M extends { http: HttpOptions }
  ? HttpRequest
  : M extends { request: infer S extends Schema }
    ? Output<S>
    : Empty;
type ResponseIn<M> = M extends { http: HttpOptions }
  ? HttpResult
  : M extends { response: infer S extends Schema }
    ? Input<S>
    : Empty;
type ResponseOut<M> = M extends { http: HttpOptions }
  ? HttpResponse
  : M extends { response: infer S extends Schema }
    ? Output<S>
    : Empty;
type Returned<T> = T | Promise<T>;

export type Handlers<Ms extends Methods> = {
  [Name in keyof Ms]: Ms[Name] extends { stream: true }
    ? (
        ctx: Context,
        request: RequestOut<Ms[Name]>,
        cursor: string | undefined,
      ) => Returned<Updates<ResponseIn<Ms[Name]>>>
    : (
        ctx: Context,
        request: RequestOut<Ms[Name]>,
      ) => Returned<
        Ms[Name] extends { response: Schema } | { http: HttpOptions } ? ResponseIn<Ms[Name]> : unknown
      >;
};

declare const RESPONSE: unique symbol;

/** A method of one agent. */
export interface Target {
  readonly key: string;
  /** @internal */
  readonly method: Method;
}

/** A message for an agent. It does nothing until it is passed to a context, a client or a test grid. */
export interface Call<Response = unknown> extends Target {
  readonly request: unknown;
  readonly [RESPONSE]: { one: Response };
}

/** A request for a streaming method. */
export interface StreamCall<Message = unknown> extends Target {
  readonly request: unknown;
  readonly [RESPONSE]: { many: Message };
}

const ADDRESS: unique symbol = Symbol.for("afdg.address");

/** Any agent, as `at` returns it. */
export interface AnyAgent {
  readonly [ADDRESS]: { type: string; key: string };
}

/** One agent. Its methods create calls. */
export type Agent<Ms extends Methods> = AnyAgent & {
  readonly [Name in keyof Ms]: (
    ...request: Empty extends RequestIn<Ms[Name]> ? [request?: RequestIn<Ms[Name]>] : [RequestIn<Ms[Name]>]
  ) => Ms[Name] extends { stream: true } ? StreamCall<ResponseOut<Ms[Name]>> : Call<ResponseOut<Ms[Name]>>;
};

/** @internal */
export interface Method {
  readonly agentType: string;
  readonly property: string;
  readonly name: string;
  readonly request: Type;
  readonly response: Type;
  readonly options: MethodOptions;
}

/** The handlers of one version of a type. A worker hosts those that its file exports. */
export interface Implementation {
  readonly agentType: { readonly name: string };
  /** @internal */
  readonly [IMPLEMENTED]: Implemented;
}

/** @internal */
export interface Implemented {
  readonly type: AgentType;
  readonly declarations: readonly Declaration[];
  readonly handlers: Record<string, (ctx: Context, request: unknown, cursor?: string) => unknown>;
  readonly options: ImplementationOptions;
}

/** @internal */
export const IMPLEMENTED: unique symbol = Symbol.for("afdg.implemented");
const TYPES = Symbol.for("afdg.types");

const METHOD_OPTIONS = [
  ...["request", "response", "name", "doc"],
  ...["readOnly", "transaction", "internal", "stream", "subscribe", "http"],
];
const HTTP_OPTIONS = ["headers", "idHeader", "idField", "bodyBytesMax", "waitMs"];
const SUBSCRIPTION_OPTIONS = ["topic", "format", "from", "idHeader", "key"];
const TOPIC_OPTIONS = ["name", "partitions", "compact", "retain"];
const IMPLEMENTATION_OPTIONS = [
  ...["version", "eager", "reentrant", "releaseWhileWaiting", "topics", "indexes", "publishes"],
  ...["sendAttemptsMax", "sendRetryMsMin", "sendRetryMsMax", "expireAfterMs", "onStart", "onStop"],
];
const DECLARATION_KINDS = ["value", "list", "promise", "namedPromise", "signal", "output", "eventSourced"];

/** Declares an agent type, such as `bank.v1.Wallet`. The declaration is enough to call its agents. */
export function agent<const Ms extends Methods>(
  name: string,
  methods: Ms,
  options: { doc?: string } = {},
): AgentType<Ms> {
  if (typeof name !== "string" || !/^[A-Za-z_]\w*(\.[A-Za-z_]\w*)*$/.test(name)) {
    throw new TypeError(
      `${describe(name)} is not the name of an agent type; write one such as "bank.v1.Wallet"`,
    );
  }
  checkOptions(name, options, ["doc"]);
  const type = new AgentType(name, methods, options.doc ?? "");
  declaredTypes().push(type as AgentType);
  return type;
}

export class AgentType<Ms extends Methods = Methods> {
  /** @internal */
  readonly methods: readonly Method[];

  /** @internal */
  constructor(
    readonly name: string,
    methods: Ms,
    readonly doc: string,
  ) {
    this.methods = Object.entries(methods).map(([property, options]) => methodOf(name, property, options));
  }

  /** Returns the agent with this key. Agents need no creation. */
  at(key: string): Agent<Ms> {
    if (typeof key !== "string") {
      throw new TypeError(`the key of a ${this.name} is a string, not ${describe(key)}`);
    }
    const agent: Record<string | symbol, unknown> = { [ADDRESS]: { type: this.name, key } };
    for (const method of this.methods) {
      const create = (request: unknown = {}) => new Message(key, method, request);
      create.key = key;
      create.method = method;
      agent[method.property] = create;
    }
    return agent as Agent<Ms>;
  }

  /** Gives the type its entities, promises and handlers. Export the result. */
  implement(
    declarations: readonly Declaration[],
    handlers: Handlers<Ms>,
    options: ImplementationOptions = {},
  ): Implementation {
    const place = `${this.name}.implement()`;
    if (!Array.isArray(declarations) || !declarations.every((one) => DECLARATION_KINDS.includes(one?.kind))) {
      throw new TypeError(`${place} begins with a list of declarations, such as [balance] or []`);
    }
    const missing = this.methods.find(({ property }) => typeof handlers?.[property] !== "function");
    if (missing) throw new TypeError(`${place} lacks the handler ${missing.property}(ctx, request)`);
    checkOptions(place, options, IMPLEMENTATION_OPTIONS);
    if (
      ![options.onStart, options.onStop].every((hook) => hook === undefined || typeof hook === "function")
    ) {
      throw new TypeError(`${place} takes functions as onStart and onStop, and not their results`);
    }
    for (const topic of options.topics ?? []) checkOptions(`a topic of ${place}`, topic, TOPIC_OPTIONS);
    const implemented = { type: this, declarations, handlers, options } as unknown as Implemented;
    return { agentType: this, [IMPLEMENTED]: implemented };
  }
}

class Message {
  /** Nothing has taken the call yet. */
  isUnused = true;

  constructor(
    readonly key: string,
    readonly method: Method,
    readonly request: unknown,
  ) {
    observer.current?.onCall(this);
  }

  // biome-ignore lint/suspicious/noThenProperty: awaiting a bare call would otherwise do nothing, silently.
  then(): never {
    const name = nameOf(this.method);
    throw new TypeError(
      `awaiting ${name}(..) does not call it; pass it to ctx.call, client.call or grid.call`,
    );
  }
}

/** Returns all types that the program has declared, through any copy of the SDK. */
export function declaredTypes(): AgentType[] {
  const shared = globalThis as { [TYPES]?: AgentType[] };
  shared[TYPES] ??= [];
  return shared[TYPES];
}

/** @internal Returns the method of a call, unless it is no call, or is of the other kind. */
export function methodOfCall(call: Target, streams: boolean): Method {
  const method = typeof call === "object" ? call?.method : undefined;
  if (!method?.agentType) {
    throw new TypeError(`expected a call such as Wallet.at(key).add(request), found ${describe(call)}`);
  }
  if (isUnused(call)) Reflect.set(call, "isUnused", false);
  if ((method.options.stream ?? false) === streams) return method;
  const advice = streams ? "does not stream; call it" : "streams, so only clients and tests can follow it";
  throw new TypeError(`${nameOf(method)} ${advice}`);
}

/** @internal */
export function isUnused(call: Target): boolean {
  return (call as Partial<Message>).isUnused === true;
}

export function addressOf(agent: AnyAgent): { type: string; key: string } {
  if (agent?.[ADDRESS]) return agent[ADDRESS];
  throw new TypeError(`expected an agent such as Wallet.at(key), found ${describe(agent)}`);
}

/** @internal */
export function nameOf(method: Method): string {
  return `${method.agentType}.${method.property}`;
}

/** Refuses a misspelled option, which only a type checker would notice otherwise. */
export function checkOptions(place: string, options: object, known: readonly string[]): void {
  const isObject = typeof options === "object" && options !== null;
  const unknown = isObject ? Object.keys(options).find((name) => !known.includes(name)) : undefined;
  if (isObject && unknown === undefined) return;
  const problem = isObject ? `has no option '${unknown}'` : `takes an object, not ${describe(options)}`;
  throw new TypeError(`${place} ${problem}; the options are ${known.join(", ")}`);
}

function methodOf(agentType: string, property: string, options: MethodOptions): Method {
  const place = `${agentType}.${property}`;
  checkOptions(place, options, METHOD_OPTIONS);
  if (options.subscribe)
    checkOptions(`the subscription of ${place}`, options.subscribe, SUBSCRIPTION_OPTIONS);
  if (options.http !== undefined) {
    checkOptions(`the option http of ${place}`, options.http, HTTP_OPTIONS);
    if ("request" in options || "response" in options || !Array.isArray(options.http.headers ?? [])) {
      throw new TypeError(`${place} is an HTTP method, so it has no schemas, and its headers are a list`);
    }
  }
  const schemas = options.http ? HTTP_SCHEMAS : options;
  const typeOf = (part: "request" | "response") =>
    part in schemas
      ? compile(schemas[part] as Schema, `the ${part} of ${place}`, part === "request" ? "input" : part)
      : EMPTY;
  const name = options.name ?? property.replace(/(?:^|_+)(.)/g, (_, letter: string) => letter.toUpperCase());
  return { agentType, property, name, request: typeOf("request"), response: typeOf("response"), options };
}
