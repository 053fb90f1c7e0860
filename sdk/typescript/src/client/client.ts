// The typed client of the HTTP port. It needs only `fetch`, so it also runs in browsers.

import {
  type Call,
  checkOptions,
  type Method,
  methodOfCall,
  nameOf,
  type StreamCall,
  type Target,
} from "../agent.js";
import { describe, problemOf } from "../schema/conversion.js";
import { fromJson, toJson } from "../schema/json.js";
import { ANY } from "../schema/type.js";
import { type Condition, textOf } from "./conditions.js";
import { Failure } from "./failure.js";
import { type Connection, type Follower, Resuming } from "./follower.js";
import { type Exchange, Transport } from "./transport.js";

export interface ClientOptions {
  /** A bearer token, or a function that is asked before each attempt. */
  token?: string | (() => string | Promise<string>);
  /** Values that handlers read with `ctx.metadata`. */
  metadata?: Record<string, string>;
  /** The limit for all attempts of a request. The default is 30 s, and the maximum 12 hours. */
  timeoutMs?: number;
  /** The limit for one attempt, after which the next endpoint is tried. By default, there is none. */
  attemptTimeoutMs?: number;
  /** Replaces the global `fetch`, for example to present a client certificate. */
  fetch?: (url: string, init: RequestInit) => Promise<Response>;
}

export interface RequestOptions {
  timeoutMs?: number;
  /** Added to the client's metadata. */
  metadata?: Record<string, string>;
  /** Ends the request with the signal's reason. The message may still take effect. */
  signal?: AbortSignal;
}

export interface CallOptions extends RequestOptions {
  /** Names the operation, such as an order's number. The default is a random key for all attempts. */
  idempotencyKey?: string;
}

const REQUEST_OPTIONS = ["timeoutMs", "metadata", "signal"];

/**
 * Calls agents, and retries with the same idempotency key until a result is final or the time is over.
 *
 * A request fails with `Refused` or `GridError`, whose `outcome` says whether it may have taken effect.
 */
export class Client {
  readonly #transport: Transport;

  /** `endpoints` are the addresses of the extensions' HTTP ports. The default is that of `afdg dev`. */
  constructor(
    endpoints: string | URL | readonly (string | URL)[] = "http://127.0.0.1:7470",
    options: ClientOptions = {},
  ) {
    checkOptions("a client", options, ["token", "metadata", "timeoutMs", "attemptTimeoutMs", "fetch"]);
    this.#transport = new Transport([endpoints].flat(), options);
  }

  /** Calls an agent. With `maxStalenessMs`, any replica may answer a read-only method from older data. */
  async call<Response>(call: Call<Response>, options: CallOptions & { maxStalenessMs?: number } = {}) {
    checkOptions("client.call", options, [...REQUEST_OPTIONS, "idempotencyKey", "maxStalenessMs"]);
    const method = methodOfCall(call, false);
    const isRead = method.options.readOnly || options.maxStalenessMs !== undefined;
    const exchange: Exchange<string> = {
      path: pathOf(method),
      body: requestOf(call),
      headers: { ...keyOf(call), "afdg-max-staleness": durationOf("maxStalenessMs", options.maxStalenessMs) },
      kind: isRead ? "read" : "change",
      idempotencyKey: options.idempotencyKey ?? (isRead ? undefined : randomKey()),
      accept: jsonOf,
    };
    return responseOf(method, await this.#transport.request(exchange, options)) as Response;
  }

  /** Returns the message's id once the grid has stored it. The grid then delivers it exactly once. */
  async send(call: Call, options: CallOptions & { delayMs?: number } = {}): Promise<string> {
    checkOptions("client.send", options, [...REQUEST_OPTIONS, "idempotencyKey", "delayMs"]);
    const exchange: Exchange<string> = {
      path: `/send${pathOf(methodOfCall(call, false))}`,
      body: requestOf(call),
      headers: {
        ...keyOf(call),
        "afdg-delay": durationOf("delayMs", options.delayMs && Math.max(0, options.delayMs)),
      },
      kind: "change",
      idempotencyKey: options.idempotencyKey ?? randomKey(),
      accept: jsonOf,
    };
    return JSON.parse(await this.#transport.request(exchange, options)).messageId;
  }

  /** Waits for the result of an earlier call or send: `attach(Wallet.at("ann").add, { idempotencyKey })`. */
  async attach<Response>(
    target: Call<Response> | ((request: never) => Call<Response>),
    options: RequestOptions & ({ idempotencyKey: string } | { messageId: string }),
  ): Promise<Response> {
    checkOptions("client.attach", options, [...REQUEST_OPTIONS, "idempotencyKey", "messageId"]);
    const call = { ...target } as Target;
    const method = methodOfCall(call, false);
    const { idempotencyKey, messageId } = options as { idempotencyKey?: string; messageId?: string };
    const exchange: Exchange<string> = {
      path: `/attach${pathOf(method)}`,
      body: JSON.stringify({ key: call.key, messageId }),
      headers: {},
      kind: "attach",
      idempotencyKey,
      accept: jsonOf,
    };
    return responseOf(method, await this.#transport.request(exchange, options)) as Response;
  }

  /**
   * Follows a stream, and continues at its cursor after interruptions, with a new token if that is a function.
   *
   * `timeoutMs` limits each opening. Unless this call or the client sets it, only the first opening has a limit.
   */
  follow<Message>(
    call: StreamCall<Message>,
    options: RequestOptions & { cursor?: string } = {},
  ): Follower<Message> {
    checkOptions("client.follow", options, [...REQUEST_OPTIONS, "cursor"]);
    const method = methodOfCall(call, true);
    const path = `${pathOf(method)}?message=${encodeURIComponent(requestOf(call))}`;
    const transport = this.#transport;
    const open = (cursor: string | undefined, isPatient: boolean) => {
      const headers = { ...keyOf(call), "afdg-cursor": cursor || undefined };
      return transport.request({ path, headers, kind: "read", isPatient, accept: connectionOf }, options);
    };
    const decode = (json: string) => responseOf(method, json) as Message;
    return new Resuming({ transport, signal: options.signal, open, decode }, options.cursor);
  }

  /** Returns the keys of the agents that meet all conditions, in no order. `timeoutMs` limits each page. */
  async *find(
    type: { readonly name: string },
    conditions: readonly Condition[],
    options: RequestOptions & { keyPrefix?: string } = {},
  ): AsyncGenerator<string, void> {
    checkOptions("client.find", options, [...REQUEST_OPTIONS, "keyPrefix"]);
    const request = { conditions: conditions.map(textOf), keyPrefix: options.keyPrefix };
    const exchange = { path: `/find/${type.name}`, headers: {}, kind: "read", accept: jsonOf } as const;
    let pageToken = "";
    do {
      const body = JSON.stringify({ ...request, pageToken });
      const page = JSON.parse(await this.#transport.request({ ...exchange, body }, options));
      yield* page.keys as string[];
      pageToken = page.nextPageToken;
    } while (pageToken);
  }

  /** Completes a promise with a value, as JSON. Repeating the same value is safe. */
  async complete(id: string, value: unknown, options: RequestOptions = {}): Promise<void> {
    const json = converted("the promise's value is not JSON", () => toJson(ANY, value, "json"));
    await this.#settle(`/promises/${encodeURIComponent(id)}`, json, options);
  }

  /** Gives the handler that waits for a promise the error `PROMISE_REJECTED` with this text. */
  async reject(id: string, text: string, options: RequestOptions = {}): Promise<void> {
    await this.#settle(`/promises/${encodeURIComponent(id)}/reject`, JSON.stringify(String(text)), options);
  }

  async #settle(path: string, body: string, options: RequestOptions): Promise<void> {
    checkOptions("completing a promise", options, REQUEST_OPTIONS);
    await this.#transport.request({ path, body, headers: {}, kind: "change", accept: jsonOf }, options);
  }
}

function pathOf(method: Method): string {
  return `/${method.agentType}/${method.name}`;
}

function keyOf(call: Target): Record<string, string> {
  return { "afdg-key": encodeURIComponent(call.key) };
}

function requestOf({ method, request }: Call | StreamCall): string {
  const problem = `the request of ${nameOf(method)} does not fit its schema`;
  return converted(problem, () => toJson(method.request, request, "protoJson"));
}

function responseOf(method: Method, json: string): unknown {
  const problem = `${nameOf(method)} has succeeded, but its response does not fit the schema`;
  return converted(problem, () => fromJson(method.response, json, "protoJson"));
}

function converted<T>(problem: string, convert: () => T): T {
  try {
    return convert();
  } catch (error) {
    throw new TypeError(`${problem}: ${problemOf(error)}`);
  }
}

function durationOf(name: string, ms: number | undefined): string | undefined {
  if (ms === undefined) return undefined;
  if (ms >= 0 && ms <= Number.MAX_SAFE_INTEGER) return `${Math.ceil(ms)}ms`;
  throw new RangeError(`${name} is a number of milliseconds from 0, not ${describe(ms)}`);
}

/** Pages without TLS lack `crypto.randomUUID`. */
function randomKey(): string {
  const bytes = crypto.getRandomValues(new Uint8Array(16));
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
}

async function jsonOf(response: Response): Promise<string> {
  const text = await response.text();
  if (response.headers.get("content-type")?.startsWith("application/json")) return text;
  throw Failure.ofResponse(response, "");
}

async function connectionOf(response: Response, endpoint: string, abort: () => void): Promise<Connection> {
  const { body, headers } = response;
  if (body && headers.get("content-type")?.startsWith("text/event-stream")) return { endpoint, body, abort };
  await body?.cancel();
  throw Failure.ofResponse(response, "");
}
