// Sends a request until its result is final or its time is over.

import { type CallError, Refused } from "../errors.js";
import { describe } from "../schema/conversion.js";
import type { ClientOptions, RequestOptions } from "./client.js";
import { Failure } from "./failure.js";

const TIMEOUT_MS_DEFAULT = 30_000;
/** Half of the time for which a grid remembers an idempotency key by default. */
const TIMEOUT_MS_MAX = 12 * 60 * 60 * 1000;
const BACKOFF_MS_FIRST = 20;
const BACKOFF_MS_MAX = 1000;
/** No retry begins with less time. It would probably turn a known outcome into an unknown one. */
const RETRY_MS_MIN = 50;
/** The grid's deadline is up to this much earlier, so that its verdict arrives in time. */
const RESPONSE_MS_MAX = 100;

export interface Exchange<T> {
  path: string;
  /** Makes the request a `POST` with a deadline. */
  body?: string;
  headers: Record<string, string | undefined>;
  /** What a failure says about the effect: a read has none, and that of an awaited message stays unknown. */
  kind: "change" | "read" | "attach";
  idempotencyKey?: string;
  /** The default timeout then limits each attempt, and not all of them. */
  isPatient?: boolean;
  /** Takes a successful response, within the attempt's time. `abort` closes the connection later. */
  accept(response: Response, endpoint: string, abort: () => void): Promise<T>;
}

export class Transport {
  private readonly endpoints: string[];
  private current: number;

  constructor(
    endpoints: readonly (string | URL)[],
    private readonly options: ClientOptions,
  ) {
    if (endpoints.length === 0) throw new TypeError("a client needs at least one endpoint");
    this.endpoints = endpoints.map(endpointOf);
    // Clients spread over the endpoints.
    this.current = Math.floor(Math.random() * endpoints.length);
  }

  async request<T>(exchange: Exchange<T>, options: RequestOptions): Promise<T> {
    const givenMs = options.timeoutMs ?? this.options.timeoutMs;
    const timeoutMs = givenMs ?? TIMEOUT_MS_DEFAULT;
    if (!(timeoutMs > 0)) throw new RangeError(`timeoutMs is a positive number, not ${describe(timeoutMs)}`);
    const isEndless = exchange.isPatient && givenMs === undefined;
    const deadline = isEndless ? Infinity : performance.now() + Math.min(timeoutMs, TIMEOUT_MS_MAX);
    const attemptMs = Math.min(timeoutMs, this.options.attemptTimeoutMs ?? Infinity);
    let mayHaveEffect = exchange.kind === "attach";
    let telling: Failure | undefined;
    for (let failures = 1; ; failures++) {
      const endpoint = this.endpoints[this.current] as string;
      const limitMs = Math.min(deadline - performance.now(), attemptMs);
      const result = await this.attempt(endpoint, exchange, options, Math.max(1, limitMs));
      if (!(result instanceof Failure)) return result.value;
      mayHaveEffect ||= result.mayHaveEffect;
      if (!result.isTransient) throw concluded(result.error, exchange, mayHaveEffect);
      if (result.isOfEndpoint) this.leave(endpoint);
      // A cause that the grid has named tells more than a later broken connection, or a hurried last attempt.
      if (!telling || telling.isOfEndpoint || !result.isOfEndpoint) telling = result;
      const pauseMs = pauseAfter(result, failures);
      if (performance.now() + pauseMs + RETRY_MS_MIN > deadline) {
        throw concluded(telling.error, exchange, mayHaveEffect);
      }
      await pause(pauseMs, options.signal);
    }
  }

  get canRenewToken(): boolean {
    return typeof this.options.token === "function";
  }

  /** Moves on to the next endpoint, unless another request has done so. */
  leave(endpoint: string): void {
    if (this.endpoints[this.current] === endpoint) this.current = (this.current + 1) % this.endpoints.length;
  }

  private async attempt<T>(
    endpoint: string,
    exchange: Exchange<T>,
    options: RequestOptions,
    limitMs: number,
  ) {
    options.signal?.throwIfAborted();
    const controller = new AbortController();
    const abort = () => controller.abort();
    const aborted = new Promise<undefined>((resolve) => {
      controller.signal.addEventListener("abort", () => resolve(undefined));
    });
    const timer = setTimeout(abort, limitMs);
    options.signal?.addEventListener("abort", abort);
    try {
      const headers = await Promise.race([this.headersOf(exchange, options, limitMs), aborted]);
      const result = headers && (await this.send(endpoint, exchange, headers, controller));
      options.signal?.throwIfAborted();
      if (result && !(result instanceof Failure && controller.signal.aborted)) return result;
      const within = `within ${Math.round(limitMs)} ms`;
      return headers
        ? Failure.ofGrid(
            "DEADLINE_OUTCOME_UNKNOWN",
            "DEADLINE_EXCEEDED",
            `no response from ${endpoint} ${within}`,
          )
        : Failure.ofGrid("DEADLINE_EXCEEDED", "DEADLINE_EXCEEDED", `no token ${within}`);
    } finally {
      clearTimeout(timer);
      options.signal?.removeEventListener("abort", abort);
    }
  }

  private async send<T>(
    endpoint: string,
    exchange: Exchange<T>,
    headers: Headers,
    controller: AbortController,
  ) {
    const { path, body } = exchange;
    const method = body === undefined ? "GET" : "POST";
    // A browser would let equal streams wait for each other's entry in its cache.
    const init = {
      method,
      headers,
      body,
      signal: controller.signal,
      ...(!body && { cache: "no-store" as const }),
    };
    try {
      const response = await (this.options.fetch ?? fetch)(endpoint + path, init);
      if (!response.ok) return Failure.ofResponse(response, await response.text());
      return { value: await exchange.accept(response, endpoint, () => controller.abort()) };
    } catch (thrown) {
      return thrown instanceof Failure ? thrown : Failure.ofNetwork(endpoint, thrown);
    }
  }

  private async headersOf(exchange: Exchange<unknown>, options: RequestOptions, limitMs: number) {
    const { token } = this.options;
    const headers = new Headers();
    const add = (name: string, value: string | undefined) => {
      if (value === undefined) return;
      // `Headers` would strip outer spaces, which makes different keys equal. The value may be a secret.
      if (typeof value !== "string" || !/^([!-~]([ -~]*[!-~])?)?$/.test(value)) {
        throw new TypeError(`the value of ${name} must be printable ASCII, without spaces at its ends`);
      }
      headers.set(name, value);
    };
    for (const [name, value] of Object.entries(exchange.headers)) add(name, value);
    for (const [name, value] of Object.entries({ ...this.options.metadata, ...options.metadata })) {
      add(`afdg-meta-${name}`, value);
    }
    // Unions and nested lists are written as the `.proto` has them, which every declaration can follow.
    add("prefer", "json=protobuf");
    add("idempotency-key", exchange.idempotencyKey);
    if (exchange.body !== undefined) {
      add("content-type", "application/json");
      add("connect-timeout-ms", String(Math.ceil(limitMs - Math.min(RESPONSE_MS_MAX, limitMs / 10))));
    }
    const secret = typeof token === "function" ? await token() : token;
    if (secret) add("authorization", `Bearer ${secret.trim()}`);
    return headers;
  }
}

/** Returns the backoff. The jitter comes on top of the grid's delay, because many clients get the same one. */
export function pauseAfter(failure: Failure, failures: number): number {
  const backoffMs = Math.min(BACKOFF_MS_FIRST * 2 ** (failures - 1), BACKOFF_MS_MAX);
  return failure.retryAfterMs + backoffMs * (0.5 + Math.random() / 2);
}

/** Waits, and throws the signal's reason if it aborts. */
export async function pause(ms: number, signal: AbortSignal | undefined): Promise<void> {
  signal?.throwIfAborted();
  await new Promise<void>((resolve) => {
    const end = () => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", end);
      resolve();
    };
    const timer = setTimeout(end, ms);
    signal?.addEventListener("abort", end);
  });
  signal?.throwIfAborted();
}

function concluded(error: CallError, { kind, idempotencyKey }: Exchange<unknown>, mayHaveEffect: boolean) {
  // The grid records a refusal under the key, so a refusal settles the earlier attempts too.
  if (error instanceof Refused) error.outcome = "refused";
  else error.outcome = mayHaveEffect && kind !== "read" ? "unknown" : "no_effect";
  if (idempotencyKey !== undefined) error.idempotencyKey = idempotencyKey;
  return error;
}

function endpointOf(given: string | URL): string {
  const page = (globalThis as { location?: { href: string } }).location?.href;
  const text = String(given);
  try {
    const url = new URL(text, text.startsWith("/") ? page : undefined);
    const isPlain = !url.username && !url.password && !url.search && !url.hash;
    if (/^https?:$/.test(url.protocol) && isPlain) return url.href.replace(/\/+$/, "");
  } catch {
    // Reported below.
  }
  throw new TypeError("an endpoint is a URL such as http://127.0.0.1:7470, without a user or a query");
}
