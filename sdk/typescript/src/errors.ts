// The errors of calls. `instanceof` uses brands, because a program can contain two copies of the SDK.

import { observer } from "./observer.js";

/** The names of gRPC's status codes, by number. */
export const CODES = [
  "OK",
  "CANCELLED",
  "UNKNOWN",
  "INVALID_ARGUMENT",
  "DEADLINE_EXCEEDED",
  "NOT_FOUND",
  "ALREADY_EXISTS",
  "PERMISSION_DENIED",
  "RESOURCE_EXHAUSTED",
  "FAILED_PRECONDITION",
  "ABORTED",
  "OUT_OF_RANGE",
  "UNIMPLEMENTED",
  "INTERNAL",
  "UNAVAILABLE",
  "DATA_LOSS",
  "UNAUTHENTICATED",
] as const;

/** The status code of an error. */
export type Code = Exclude<(typeof CODES)[number], "OK">;

/** The known effect of a client's failed request, over all of its attempts. */
export type Outcome = "refused" | "no_effect" | "unknown";

export interface RefusalOptions {
  /** The default is `FAILED_PRECONDITION`. */
  code?: Code;
  /** Facts for the caller's program. */
  metadata?: Record<string, string>;
  /** Ends the retries of a send or an action. */
  final?: boolean;
}

const FINAL_REFUSAL = "final_refusal";
const ORIGIN = Symbol.for("afdg.error");

/** A refusal of an agent, or an error of the grid. A handler that does not catch it refuses with it. */
export class CallError extends Error {
  readonly code: Code;
  /** The cause for programs, such as `BALANCE_SHORT` or `OVERLOADED`. */
  readonly reason: string;
  readonly metadata: Record<string, string>;
  /** Set by a client. */
  declare outcome?: Outcome;
  /** Set by a client. Repeat the request with this key if its outcome is unknown. */
  declare idempotencyKey?: string;

  protected constructor(
    origin: "Refused" | "GridError",
    reason: string,
    message: string,
    options: RefusalOptions,
  ) {
    super(message);
    const { code = "FAILED_PRECONDITION", metadata, final } = options;
    if (typeof reason !== "string" || typeof message !== "string") {
      throw new TypeError('a refusal needs a reason and a message: new Refused("SHORT", "not enough money")');
    }
    if (CODES.indexOf(code) < 1) {
      throw new TypeError(`'${code}' is not a status code; write one of ${CODES.slice(1).join(", ")}`);
    }
    Object.defineProperties(this, {
      name: { value: origin, writable: true, configurable: true },
      [ORIGIN]: { value: origin },
    });
    observer.current?.onRefusal();
    this.code = code;
    this.reason = reason;
    this.metadata = { ...metadata, ...(final && { [FINAL_REFUSAL]: "true" }) };
  }

  /** Whether the refusal ends the retries of a send or an action. */
  get isFinal(): boolean {
    return this.metadata[FINAL_REFUSAL] === "true";
  }

  static override [Symbol.hasInstance](value: unknown): boolean {
    // biome-ignore-start lint/complexity/noThisInStatic: `this` is the subclass on the right of `instanceof`.
    const origin = (value as { [ORIGIN]?: string } | undefined)?.[ORIGIN];
    if (this === CallError) return origin !== undefined;
    if (this === Refused) return origin === "Refused";
    if (this === GridError) return origin === "GridError";
    return Object.prototype.isPrototypeOf.call(this.prototype, value as object);
    // biome-ignore-end lint/complexity/noThisInStatic: see above.
  }
}

/** A handler's decision not to do what a message asks. The turn's changes are discarded. */
export class Refused extends CallError {
  constructor(reason: string, message: string, options: RefusalOptions = {}) {
    super("Refused", reason, message, options);
  }
}

/** An error of the grid itself. Depending on its reason, the call may have taken effect. */
export class GridError extends CallError {
  constructor(reason: string, message: string, options: RefusalOptions = {}) {
    super("GridError", reason, message, options);
  }
}
