// Rust's `TestGrid`, with handlers that run in the test's own process.

import {
  type AnyAgent,
  addressOf,
  type Call,
  checkOptions,
  type Implementation,
  methodOfCall,
  type StreamCall,
} from "../agent.js";
import { type EventSourced, keyOf, type List, type Value } from "../declarations.js";
import type { CallError } from "../errors.js";
import type { PastEvent } from "../operations.js";
import { isImplementation } from "../runtime/catalog.js";
import { decodeEvents, type StoredEvent } from "../runtime/history.js";
import {
  bytesOf,
  decodeItem,
  decodeMessage,
  decodeResponse,
  encodeJson,
  encodeMessage,
  encodeRequest,
  fromWire,
  millisecondsOf,
  type WireError,
} from "../runtime/payloads.js";
import { compile } from "../schema/compile.js";
import { describe, tagOf } from "../schema/conversion.js";
import type { Input, Output, Schema, Type } from "../schema/type.js";
import { Session } from "./session.js";

export interface TestGridOptions {
  /** Runs each turn a second time, and fails the command if the two runs differ. */
  twice?: boolean;
  /** The folder of the .proto files. Only hand-written ones are needed. */
  proto?: string;
  /** With `false`, a handler's exception arrives as `HANDLER_PANICKED`, as it does for a client. */
  rethrow?: boolean;
}

export interface FailedSend {
  /** The receiver, as `TYPE/KEY`. */
  agent: string;
  method: string;
  error: CallError;
}

export interface TestRecord {
  key: Uint8Array | undefined;
  value: Uint8Array | undefined;
  headers: [name: string, value: Uint8Array | undefined][];
  offset: number;
  timeMs: number;
}

export interface TestStream<Message> {
  /** Returns the messages since the last fetch. */
  fetch(): Promise<Message[]>;
  readonly cursor: string | undefined;
  readonly hasEnded: boolean;
}

interface RecordOptions {
  key?: string | Uint8Array;
  headers?: Record<string, string | Uint8Array>;
}

type Bytes = Uint8Array | null;
type WireRecord = [key: Bytes, value: Bytes, headers: [string, Bytes][], offset: number, timeMs: number];
type Close = () => Promise<void>;
type Hosted = Implementation | readonly Implementation[];

/** Creates a grid that closes with the test. `t` is the context of `node:test` or of Vitest. */
export function testGrid(
  t: { after(close: Close): void } | { onTestFinished(close: Close): void },
  ...implementations: Hosted[] | [...Hosted[], TestGridOptions]
): TestGrid {
  if (!("after" in Object(t) || "onTestFinished" in Object(t))) {
    throw new TypeError("testGrid takes the test's context first; without one, use new TestGrid([..])");
  }
  const last = implementations.at(-1);
  const hasOptions = tagOf(last) === "Object" && !isImplementation(last) && !("implement" in Object(last));
  const hosted = (hasOptions ? implementations.slice(0, -1) : implementations) as Hosted[];
  const grid = new TestGrid(hosted.flat(), hasOptions ? (last as TestGridOptions) : {});
  if ("after" in t) t.after(() => grid.close());
  else t.onTestFinished(() => grid.close());
  return grid;
}

/**
 * A grid in memory, which runs one turn at a time. Its clock starts at 2024-01-01 00:00 UTC, and only the test
 * moves it. A command during which a handler throws an exception throws that exception.
 */
export class TestGrid {
  readonly #start: () => Session;
  #started: Session | undefined;

  constructor(implementations: readonly Implementation[], options: TestGridOptions = {}) {
    checkOptions("a test grid", options, ["twice", "proto", "rethrow"]);
    for (const given of Array.isArray(implementations) ? implementations : [undefined]) {
      if (isImplementation(given)) continue;
      throw new TypeError(
        `a test grid takes a list of results of Type.implement(..), not ${describe(given)}`,
      );
    }
    const flags = [
      ...(options.twice ? ["--twice"] : []),
      ...(options.proto ? ["--proto", options.proto] : []),
    ];
    this.#start = () => new Session(implementations, flags, options.rethrow ?? true);
  }

  /** Calls an agent, and then delivers all sends that are due. */
  async call<Response>(call: Call<Response>): Promise<Response> {
    const payload = await this.#session.command("call", ...this.#target(call, false));
    return decodeResponse(call.method, payload) as Response;
  }

  /** Calls an agent, and returns once its handler waits or has ended. `result` is `undefined` while it waits. */
  async start<Response>(call: Call<Response>): Promise<{ result(): Promise<Response | undefined> }> {
    const handle = await this.#session.command("start", ...this.#target(call, false));
    const result = async () => {
      const payload = await this.#session.command("result", handle);
      return payload === null ? undefined : (decodeResponse(call.method, payload) as Response);
    };
    return { result };
  }

  async nowMs(): Promise<number> {
    return await this.#session.command("now");
  }

  /** Jumps in time as after an outage. Nothing is delivered before `deliverDue`. */
  async setNow(time: Date | number): Promise<void> {
    await this.#session.command("set_now", millisecondsOf("the time", time));
  }

  /** Lets time pass, and delivers delayed sends and schedules at their due times. */
  async advance(ms: number): Promise<void> {
    await this.#session.command("advance", millisecondsOf("the time", ms));
  }

  async deliverDue(): Promise<void> {
    await this.#session.command("deliver_due");
  }

  /** Throws a `CallError` unless the code could continue a waiting workflow, as printed by `afdg message save`. */
  async replay(saved: string): Promise<void> {
    await this.#session.command("replay", saved);
  }

  async setSeed(seed: number | bigint): Promise<void> {
    await this.#session.command("set_seed", seed);
  }

  /** Lets a named limit allow this many attempts at once. One that is not set allows any number. */
  async setLimit(name: string, options: { atOnce: number }): Promise<void> {
    await this.#session.command("set_limit", name, options.atOnce);
  }

  /** Sets the client of later calls. */
  async setCaller(caller: string | undefined, metadata: Record<string, string> = {}): Promise<void> {
    await this.#session.command("set_caller", caller, metadata);
  }

  /** Gives the current client the claims of a token, as in `{ org: "acme", role: ["editor", "viewer"] }`. */
  async setClaims(claims: Record<string, string | readonly string[]>): Promise<void> {
    const pairs = Object.entries(claims).flatMap(([name, all]) => [all].flat().map((one) => [name, one]));
    await this.#session.command("set_claims", pairs);
  }

  /** Returns the items of an entity. A value has one, or none. */
  async items<S extends Schema>(agent: AnyAgent, entity: Value<S> | List<S>): Promise<Output<S>[]> {
    const key = keyOf(entity, "value", "list");
    const payloads = await this.#session.command<Uint8Array[]>("items", ...this.#agent(agent), key);
    return payloads.map((payload, index) =>
      decodeItem(entity.type, payload, `item ${index} of entity '${key}'`),
    );
  }

  async sendsWaiting(): Promise<number> {
    return await this.#session.command("sends_waiting");
  }

  async schedules(agent: AnyAgent): Promise<{ name: string; dueMs: number }[]> {
    const schedules = await this.#session.command<[string, number][]>("schedules", ...this.#agent(agent));
    return schedules.map(([name, dueMs]) => ({ name, dueMs }));
  }

  /** Returns the sends that a real grid would retry, and forgets them. */
  takeFailedSends(): Promise<FailedSend[]> {
    return this.#takeSends("take_failed_sends");
  }

  /** Returns the sends with a final refusal, and forgets them. */
  takeRefusedSends(): Promise<FailedSend[]> {
    return this.#takeSends("take_refused_sends");
  }

  /** Returns the ids of the open promises. */
  async openPromises(filter: { label?: string; agent?: AnyAgent } = {}): Promise<string[]> {
    checkOptions("openPromises", filter, ["label", "agent"]);
    const agent = filter.agent ? this.#agent(filter.agent) : [null, null];
    return await this.#session.command("open_promises", filter.label, ...agent);
  }

  /** Completes a promise with a value, as JSON. */
  async complete(id: string, value: unknown): Promise<void> {
    await this.#session.command("complete", id, encodeJson(value, "the promise's value"));
  }

  async reject(id: string, text: string): Promise<void> {
    await this.#session.command("reject", id, text);
  }

  async createTopic(topic: string): Promise<void> {
    await this.#session.command("create_topic", topic);
  }

  /** Publishes a message as an outside producer would, and delivers it to the subscribers. */
  async publish<S extends Schema>(topic: string, schema: S, message: Input<S>, options: RecordOptions = {}) {
    const [type, index] = this.#message(schema);
    await this.#publish(topic, index, encodeMessage(type, message, "the record"), options);
  }

  async publishJson(topic: string, value: unknown, options: RecordOptions = {}): Promise<void> {
    await this.#publish(topic, null, encodeJson(value, "the record"), options);
  }

  /** Like `publish`. `null` is a tombstone. */
  async publishBytes(topic: string, value: Uint8Array | string | null, options: RecordOptions = {}) {
    await this.#publish(topic, null, value === null ? null : bytesOf("the value", value), options);
  }

  async records(topic: string): Promise<TestRecord[]> {
    const records = await this.#session.command<WireRecord[]>("records", topic, null);
    const copy = (bytes: Bytes) => (bytes ? new Uint8Array(bytes) : undefined);
    return records.map(([key, value, given, offset, timeMs]) => {
      const headers: TestRecord["headers"] = given.map(([name, value]) => [name, copy(value)]);
      return { key: copy(key), value: copy(value), headers, offset, timeMs };
    });
  }

  /** Returns the topic's messages of this schema. */
  async published<S extends Schema>(topic: string, schema: S): Promise<Output<S>[]> {
    const [type, index] = this.#message(schema);
    const records = await this.#session.command<WireRecord[]>("records", topic, index);
    return records.flatMap(([, value]) => (value ? [decodeMessage(type, value, "a record")] : []));
  }

  /** Opens a stream. */
  async follow<Message>(
    call: StreamCall<Message>,
    options: { cursor?: string } = {},
  ): Promise<TestStream<Message>> {
    const handle = await this.#session.command("follow", ...this.#target(call, true), options.cursor);
    const fetch = async () => {
      const fetched = await this.#session.command<[Uint8Array[], string | null, boolean]>("fetch", handle);
      stream.cursor = fetched[1] ?? undefined;
      stream.hasEnded = fetched[2];
      return fetched[0].map((payload) => decodeResponse(call.method, payload) as Message);
    };
    const stream = { fetch, cursor: options.cursor, hasEnded: false };
    return stream;
  }

  /** Appends past events, without publishing them. */
  async given<Event extends Schema>(
    agent: AnyAgent,
    source: EventSourced<Schema, Event>,
    events: readonly Input<Event>[],
  ): Promise<void> {
    const payloads = events.map((event) => encodeMessage(source.eventType, event, "the event"));
    await this.#session.command("given", ...this.#agent(agent), payloads);
  }

  async events<Event extends Schema>(
    agent: AnyAgent,
    source: EventSourced<Schema, Event>,
  ): Promise<PastEvent<Output<Event>>[]> {
    return decodeEvents(
      source,
      await this.#session.command<StoredEvent[]>("events", ...this.#agent(agent)),
      0,
    );
  }

  async close(): Promise<void> {
    await this.#started?.close();
  }

  /** The program starts with the first command, so that it knows the types that the test itself declares. */
  get #session(): Session {
    this.#started ??= this.#start();
    return this.#started;
  }

  #target(call: Call | StreamCall, streams: boolean): unknown[] {
    const method = methodOfCall(call, streams);
    return [this.#session.catalog.idOf(method), call.key, encodeRequest(method, call.request)];
  }

  #agent(agent: AnyAgent): [type: number, key: string] {
    const { type, key } = addressOf(agent);
    return [this.#session.catalog.indexOf(type), key];
  }

  #message(schema: Schema): [Type, number] {
    const type = compile(schema, "the schema of a record", "input");
    const index = this.#session.catalog.messages.find(type);
    if (index === undefined)
      throw new TypeError("no type of this grid publishes this schema or subscribes to it");
    return [type, index];
  }

  async #publish(topic: string, message: number | null, value: Bytes, options: RecordOptions): Promise<void> {
    checkOptions("publishing", options, ["key", "headers"]);
    const key = options.key === undefined ? null : bytesOf("the key", options.key);
    const headers = Object.entries(options.headers ?? {}).map(([name, text]) => [
      name,
      bytesOf("a header", text),
    ]);
    await this.#session.command("publish", topic, key, message, value, headers);
  }

  async #takeSends(command: string): Promise<FailedSend[]> {
    const sends = await this.#session.command<[string, string, WireError][]>(command);
    return sends.map(([agent, method, error]) => ({ agent, method, error: fromWire(error) }));
  }
}
