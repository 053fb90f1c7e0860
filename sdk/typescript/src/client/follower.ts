// Follows a stream as server-sent events, which carry cursors even if the messages don't.

import { Failure } from "./failure.js";
import { pause, pauseAfter, type Transport } from "./transport.js";

/** A stream that has been open for this long resets the backoff. */
const STABLE_MS_MIN = 10_000;
/** The grid sends a heartbeat every 15 s, so a connection that is silent for this long is broken. */
const SILENCE_MS_MAX = 40_000;

/** The messages of a stream. Leaving the loop closes the connection, and another loop continues at the cursor. */
export interface Follower<Message> extends AsyncIterable<Message> {
  /** The cursor of the last message. */
  readonly cursor: string | undefined;
}

export interface Connection {
  endpoint: string;
  body: ReadableStream<Uint8Array>;
  abort(): void;
}

interface Source<Message> {
  transport: Transport;
  signal: AbortSignal | undefined;
  /** `wasOpen` says that the stream was interrupted. */
  open(cursor: string | undefined, wasOpen: boolean): Promise<Connection>;
  decode(json: string): Message;
}

export class Resuming<Message> implements Follower<Message> {
  constructor(
    private readonly source: Source<Message>,
    public cursor: string | undefined,
  ) {}

  async *[Symbol.asyncIterator](): AsyncGenerator<Message, void> {
    const { transport, signal, open } = this.source;
    for (let interruptions = 1, wasOpen = false; ; interruptions++, wasOpen = true) {
      const connection = await open(this.cursor, wasOpen);
      const openedMs = performance.now();
      let failure: Failure | undefined;
      signal?.addEventListener("abort", connection.abort);
      try {
        signal?.throwIfAborted();
        failure = yield* this.messagesOf(connection);
      } finally {
        signal?.removeEventListener("abort", connection.abort);
        connection.abort();
      }
      if (!failure) return;
      if (performance.now() - openedMs >= STABLE_MS_MIN) interruptions = 1;
      transport.leave(connection.endpoint);
      await pause(pauseAfter(failure, interruptions), signal);
    }
  }

  /** Yields the messages of one connection. Returns its interruption, or `undefined` at the stream's end. */
  private async *messagesOf(connection: Connection): AsyncGenerator<Message, Failure | undefined> {
    let interruption = Failure.ofGrid("OUTCOME_UNKNOWN", "UNAVAILABLE", "the stream was interrupted");
    let fields = new Map<string, string>();
    for await (const line of linesOf(connection)) {
      if (line !== "") {
        const [, name = "", value = ""] = /^([^:]*):? ?(.*)$/s.exec(line) ?? [];
        // The comment before a transient interruption has its error.
        if (name === "" && value) interruption = Failure.ofJson(value) ?? interruption;
        fields.set(name, value);
        continue;
      }
      const [event, id, data] = ["event", "id", "data"].map((name) => fields.get(name));
      fields = new Map();
      if (data === undefined) continue;
      this.source.signal?.throwIfAborted();
      if (event === "end") return undefined;
      if (event === "failure") {
        const failure = Failure.ofJson(data) ?? Failure.ofGrid("INTERNAL", "INTERNAL", data);
        // The token has expired. If the next one is no better, opening the stream fails.
        if (failure.isOfToken && this.source.transport.canRenewToken) return failure;
        throw failure.error;
      }
      const message = this.source.decode(data);
      this.cursor = id ?? this.cursor;
      yield message;
    }
    return interruption;
  }
}

/** Yields whole lines until the connection ends, breaks or falls silent. */
async function* linesOf({ body, abort }: Connection): AsyncGenerator<string, void> {
  const reader = body.getReader();
  const decoder = new TextDecoder();
  let rest = "";
  for (;;) {
    const timer = setTimeout(abort, SILENCE_MS_MAX);
    const chunk = await reader.read().catch(() => undefined);
    clearTimeout(timer);
    if (!chunk || chunk.done) return;
    const lines = decoder.decode(chunk.value, { stream: true }).split("\n");
    lines[0] = rest + lines[0];
    rest = lines.pop() ?? "";
    for (const line of lines) yield line.endsWith("\r") ? line.slice(0, -1) : line;
  }
}
