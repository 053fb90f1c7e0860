// The failure of one attempt, and what it says about a retry. See docs/clients/errors.md.

import { type CallError, CODES, type Code, GridError, Refused } from "../errors.js";
import { fromBase64 } from "../schema/read.js";

/** The reasons of the grid after which the request is not known to have had no effect. */
const UNKNOWN = ["OUTCOME_UNKNOWN", "DEADLINE_OUTCOME_UNKNOWN", "TURN_STUCK"];
const MAY_FOLLOW_AN_EFFECT = ["ID_EXPIRED", "REPLY_ERASED", "TURN_ABANDONED", "INTERNAL"];
const ELSEWHERE = ["NOT_LEADER", "STALE_ROUTE", "UNREACHABLE", "DRAINING"];
const LATER = [
  "OVERLOADED",
  "NO_LEADER",
  "NOT_READY",
  "DEADLINE_EXCEEDED",
  "CLOCKS_APART",
  "DISK_FULL",
  "PAUSED",
];
const TRANSIENT_REASONS = [...UNKNOWN, ...ELSEWHERE, ...LATER];

/** Node's codes for a request that was not sent. Browsers don't tell. */
const CONNECT_CODES = ["ECONNREFUSED", "ENOTFOUND", "EAI_AGAIN", "UND_ERR_CONNECT_TIMEOUT"];
/** What the statuses of proxies and other servers mean. Any other status is `INTERNAL`. */
const STATUSES: Record<number, [reason: string, code: Code]> = {
  401: ["NOT_AUTHENTICATED", "UNAUTHENTICATED"],
  403: ["ACCESS_DENIED", "PERMISSION_DENIED"],
  404: ["NOT_FOUND", "NOT_FOUND"],
  408: ["OUTCOME_UNKNOWN", "UNAVAILABLE"],
  413: ["MESSAGE_TOO_LARGE", "RESOURCE_EXHAUSTED"],
  429: ["OVERLOADED", "RESOURCE_EXHAUSTED"],
  500: ["OUTCOME_UNKNOWN", "UNAVAILABLE"],
  502: ["OUTCOME_UNKNOWN", "UNAVAILABLE"],
  503: ["OUTCOME_UNKNOWN", "UNAVAILABLE"],
  504: ["OUTCOME_UNKNOWN", "UNAVAILABLE"],
};

interface ConnectError {
  code: string;
  message: string;
  details: {
    type: string;
    value: string;
    debug?: { reason: string; domain: string; metadata: Record<string, string> };
  }[];
}

export class Failure {
  constructor(
    readonly error: CallError,
    /** The pause that the server has asked for. */
    readonly retryAfterMs = 0,
  ) {}

  static ofGrid(reason: string, code: Code, message: string): Failure {
    return new Failure(new GridError(reason, message, { code }));
  }

  /** Returns the failure in an error of the Connect protocol, or `undefined` if the grid has not written it. */
  static ofJson(text: string): Failure | undefined {
    try {
      const { code: name, message, details } = JSON.parse(text) as ConnectError;
      const { reason, domain, metadata } = details[0]?.debug ?? {};
      if (reason === undefined) return undefined;
      const upper = name === "canceled" ? "CANCELLED" : name.toUpperCase();
      const options = { code: (CODES.find((code) => code === upper) ?? "UNKNOWN") as Code, metadata };
      const error = new (domain === "afdg" ? GridError : Refused)(reason, message, options);
      const retry = details.find(({ type }) => type === "google.rpc.RetryInfo");
      return new Failure(error, retry && delayMsOf(fromBase64(retry.value)));
    } catch {
      return undefined;
    }
  }

  static ofResponse(response: Response, text: string): Failure {
    const ofGrid = Failure.ofJson(text);
    if (ofGrid) return ofGrid;
    const [reason, code] = STATUSES[response.status] ?? ["INTERNAL", "INTERNAL"];
    const message = `${response.url} has answered with the status ${response.status}, and not as a grid's HTTP port`;
    const seconds = Number(response.headers.get("retry-after"));
    return new Failure(new GridError(reason, message, { code }), seconds > 0 ? seconds * 1000 : 0);
  }

  /** Converts an error of `fetch`, or of reading a body. */
  static ofNetwork(endpoint: string, thrown: unknown): Failure {
    const { message, cause } = thrown as Error & { cause?: { code?: string; message?: string } };
    const reason = CONNECT_CODES.includes(cause?.code ?? "") ? "UNREACHABLE" : "OUTCOME_UNKNOWN";
    const hint = "document" in globalThis ? "; the grid must list this page's origin in http_origins" : "";
    const why = cause?.message || cause?.code || message;
    return Failure.ofGrid(reason, "UNAVAILABLE", `the connection to ${endpoint} has failed: ${why}${hint}`);
  }

  get isTransient(): boolean {
    return this.hasReason(TRANSIENT_REASONS);
  }

  get mayHaveEffect(): boolean {
    const hasChangedOthers = "changed_others" in this.error.metadata;
    return hasChangedOthers || this.hasReason(UNKNOWN) || this.hasReason(MAY_FOLLOW_AN_EFFECT);
  }

  get isOfToken(): boolean {
    return this.hasReason(["NOT_AUTHENTICATED"]);
  }

  /** Whether the cause is one server or the connection to it. */
  get isOfEndpoint(): boolean {
    return this.hasReason([...ELSEWHERE, "NOT_READY", "OUTCOME_UNKNOWN", "DEADLINE_OUTCOME_UNKNOWN"]);
  }

  private hasReason(reasons: readonly string[]): boolean {
    return this.error instanceof GridError && reasons.includes(this.error.reason);
  }
}

/** Reads a `google.rpc.RetryInfo`: the head of its one field, and then a duration's two numbers with their tags. */
function delayMsOf(bytes: Uint8Array): number {
  const numbers = [];
  let [number, scale] = [0, 1];
  for (const byte of bytes.subarray(2)) {
    number += (byte & 0x7f) * scale;
    scale *= 0x80;
    if (byte >= 0x80) continue;
    numbers.push(number);
    [number, scale] = [0, 1];
  }
  let ms = 0;
  for (let index = 0; index < numbers.length; index += 2) {
    const value = numbers[index + 1] ?? 0;
    ms += numbers[index] === 0x08 ? value * 1000 : value / 1e6;
  }
  return ms;
}
