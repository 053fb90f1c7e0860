// HTTP methods, whose handlers get a request as it is and return their own response.

import { builtIn } from "./schema/compile.js";
import { messageOf, type Type } from "./schema/type.js";

/**
 * Serves a method at `/http/TYPE/METHOD/KEY`.
 *
 * The handler first runs without storing anything. At its first change, the grid stores the request as a send,
 * and the handler runs again.
 */
export interface HttpOptions {
  /** The headers that the handler gets, besides `content-type` and `idHeader`. */
  headers?: readonly string[];
  /** A header that identifies a request, so that repeats have no effect. */
  idHeader?: string;
  /** The same for a field of the body: a path in JSON such as `data.id`, or the name of a form's field. */
  idField?: string;
  /** Larger bodies are refused. The default is 1 MiB. */
  bodyBytesMax?: number;
  /** If a stored request has no response after this time, its sender gets 202. The default is 2,500. */
  waitMs?: number;
}

/** A request as the HTTP port has received it. */
export interface HttpRequest {
  method: string;
  /** The whole path, which is still percent-encoded. */
  path: string;
  /** The text after the `?`, which is still percent-encoded. It lacks the parameter `access_token`. */
  query: string;
  /** `content-type` and the headers that the method lists, by their names in lower case. */
  headers: Record<string, string>;
  body: Uint8Array;
  /** The time of the request's arrival. Compare a signature's time with it, and not with the clock. */
  timeMs: number;
}

/** The response of an HTTP method. */
export interface HttpResponse {
  status: number;
  /** The default of `content-type` is plain text. */
  headers: Record<string, string>;
  body: Uint8Array;
}

/** What the handler of an HTTP method returns. */
export type HttpResult = Partial<Omit<HttpResponse, "body">> & { body?: string | Uint8Array };

const TEXT = orElse({ kind: "string" }, () => "");
const HEADERS = orElse({ kind: "record", key: { kind: "string" }, value: { kind: "string" } }, () => ({}));
const BODY = orElse({ kind: "bytes" }, () => new Uint8Array());

/** @internal The schemas of all HTTP methods. */
export const HTTP_SCHEMAS = {
  request: builtIn(
    messageOf("afdg.HttpRequest", {
      method: TEXT,
      path: TEXT,
      query: TEXT,
      headers: HEADERS,
      body: BODY,
      timeMs: orElse({ kind: "int" }, () => 0),
    }),
  ),
  response: builtIn({
    ...messageOf("afdg.HttpResponse", {
      status: orElse({ kind: "int" }, () => 200),
      headers: HEADERS,
      body: BODY,
    }),
    // A handler that returns `{ statusCode: 401 }` must not answer with 200.
    rest: "refuse",
  }),
};

/** @internal Encodes the body of a handler's response, if it is a text. */
export function withBytes(result: unknown): unknown {
  if (result instanceof Response) {
    throw new TypeError("an HTTP method returns { status, headers, body }, and not a Response");
  }
  const body = (result as HttpResult | undefined)?.body;
  return typeof body === "string"
    ? { ...(result as HttpResult), body: new TextEncoder().encode(body) }
    : result;
}

function orElse(inner: Type, fallback: () => unknown): Type {
  return { kind: "maybe", inner, isOptional: false, isNullable: false, fallback };
}
