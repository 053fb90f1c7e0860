// The interface between a handler and the grid. The node's own `Context` executes each operation.

import { format } from "node:util";
import { type Call, checkOptions, methodOfCall } from "./agent.js";
import {
  type ActionOutput,
  type EventSourced,
  keyOf,
  type List,
  type NamedPromise,
  type PromiseType,
  type Signal,
  type Value,
} from "./declarations.js";
import type {
  Action,
  ActionOptions,
  Chunk,
  Log,
  OpenPromise,
  PastEvent,
  PublishOptions,
  RecordInfo,
  Schedule,
} from "./operations.js";
import { isDeclared } from "./runtime/catalog.js";
import { History } from "./runtime/history.js";
import {
  bytesOf,
  countOf,
  decodeItem,
  decodeResponse,
  encodeItem,
  encodeJson,
  encodeMessage,
  encodeRequest,
  millisecondsOf,
  remainingMsOf,
  textOf,
} from "./runtime/payloads.js";
import { type Awaitable, decodePromised, handleOf, isSignal, sourceOf } from "./runtime/promises.js";
import type { Run } from "./runtime/run.js";
import { compile } from "./schema/compile.js";
import { ANY, type Input, type Output, type Schema, type Type } from "./schema/type.js";
import { Updates } from "./updates.js";

type Promised<P> = P extends NamedPromise<infer S> | Signal<infer S>
  ? Output<S>
  : P extends OpenPromise<infer T>
    ? T
    : never;
type First<Ps> = { [Name in keyof Ps]: { name: Name; value: Promised<Ps[Name]> } }[keyof Ps];
type Stored<S extends Schema> = undefined extends Input<S> ? Output<S> : Output<S> | undefined;

const END = Number.MAX_SAFE_INTEGER;
const SCHEDULE_OPTIONS = ["everyMs", "cron", "zone", "missed", "start", "until"];

/**
 * Access to the agent's data and to the grid during one turn.
 *
 * The turn's changes take effect together when the handler returns, and are discarded if it throws. A handler
 * can run again, so it must take time and random numbers from here, and may await nothing else.
 */
export class Context {
  readonly #run: Run;
  #sends = 0;
  #history: History | undefined;

  /** @internal */
  constructor(run: Run) {
    this.#run = run;
  }

  get key(): string {
    return this.#run.key;
  }

  /** This agent, as `TYPE/KEY`. */
  get agent(): string {
    return `${this.#run.hosted.type.name}/${this.key}`;
  }

  /** The id of the message that this turn handles. A message that is delivered again keeps its id. */
  get messageId(): string {
    return this.#run.messageId;
  }

  /** The verified identity of the client that has caused this turn, such as `jwt:SUBJECT`. */
  get caller(): string | undefined {
    return this.#run.origin()?.[0] ?? undefined;
  }

  /** Returns the client's header `afdg-meta-NAME`. Nothing verifies it. */
  metadata(name: string): string | undefined {
    return this.#run.origin()?.[1].get(name.toLowerCase());
  }

  /** Returns the values of a claim of the client's token, if the setting `jwt.claims` lists the claim. */
  claims(name: string): string[] {
    return [...(this.#run.origin()?.[3].get(name) ?? [])];
  }

  /** The record of a topic that has caused this turn. */
  get record(): RecordInfo | undefined {
    const record = this.#run.origin()?.[2];
    return record
      ? { topic: record[0], partition: record[1], offset: record[2], timeMs: record[3] }
      : undefined;
  }

  /** Writes lines with this agent and message to the node's log. The arguments are those of `console.log`. */
  get log(): Log {
    const { host, number } = this.#run;
    const at =
      (level: string) =>
      (...parts: unknown[]) =>
        host.send(["log", number, level, format(...parts)]);
    return { debug: at("debug"), info: at("info"), warn: at("warn"), error: at("error") };
  }

  /** The time of the turn, since the Unix epoch. Only a wait that releases the agent changes it. */
  get nowMs(): number {
    return this.#run.nowMs;
  }

  /** Returns `nowMs` as a date. */
  now(): Date {
    return new Date(this.nowMs);
  }

  /** Returns a number from 0 to below 1. A turn that runs again gets the same numbers. Not for secrets. */
  random(): number {
    return Number(this.randomU64() >> 11n) / 2 ** 53;
  }

  /** Like `random`, with 64 bits. */
  randomU64(): bigint {
    return this.#run.randomU64();
  }

  /** Returns a value. An empty entity gives the schema's default, or `undefined`. */
  get<S extends Schema>(value: Value<S>): Promise<Stored<S>> {
    const key = keyOf(value, "value");
    const { type } = value;
    const decode = (payload: Uint8Array | null) => {
      if (payload) return decodeItem(type, payload, `the value '${key}'`);
      return type.kind === "maybe" ? type.fallback?.() : undefined;
    };
    return this.#run.ask(["get", key, 0], decode, this.#run.knownValue(key));
  }

  set<S extends Schema>(value: Value<S>, content: Input<S>): void {
    const payload = this.#encode(value, "value", content);
    this.#run.effect(["replace", value.key, payload]);
    this.#run.changeValue(value.key, payload);
  }

  /** Removes a value, or all items of a list. */
  clear(entity: Value | List): void {
    this.#change(["clear", keyOf(entity, "value", "list")]);
  }

  push<S extends Schema>(list: List<S>, item: Input<S>): void {
    const payload = this.#encode(list, "list", item);
    this.#change(["push", list.key, payload]);
  }

  length(list: List): Promise<number> {
    return this.#run.ask(["len", keyOf(list, "list")]);
  }

  /** Returns the item at `index`, counted from 0, or `undefined` past the end. */
  item<S extends Schema>(list: List<S>, index: number): Promise<Output<S> | undefined> {
    const decode = (payload: Uint8Array | null) => (payload ? itemOf(list, index, payload) : undefined);
    return this.#run.ask(["get", keyOf(list, "list"), countOf("the index", index)], decode);
  }

  /** Returns the items from `start` to before `end`. Indexes past the end are ignored. */
  range<S extends Schema>(list: List<S>, start = 0, end = END): Promise<Output<S>[]> {
    const decode = (payloads: Uint8Array[]) => payloads.map((one, index) => itemOf(list, start + index, one));
    return this.#run.ask(
      ["range", keyOf(list, "list"), countOf("start", start), countOf("end", end)],
      decode,
    );
  }

  /** Replaces an item. If there is none at `index`, the turn ends with `INDEX_OUT_OF_RANGE`. */
  setItem<S extends Schema>(list: List<S>, index: number, item: Input<S>): void {
    const payload = this.#encode(list, "list", item);
    this.#change(["set", list.key, countOf("the index", index), payload]);
  }

  /** Keeps the first `length` items. */
  truncate(list: List, length: number): void {
    this.#change(["truncate", keyOf(list, "list"), countOf("the length", length)]);
  }

  /** Returns the sorted keys of the entities that have items. More than 10,000 fail the turn. */
  entities(prefix = ""): Promise<string[]> {
    return this.#run.ask(["entities", textOf("the prefix", prefix)]);
  }

  /** Returns up to `limit` keys after `after`. `next` is the `after` of the next page, if there is one. */
  entitiesPage(
    prefix: string,
    options: { after?: string; limit?: number } = {},
  ): Promise<{ keys: string[]; next: string | undefined }> {
    checkOptions("ctx.entitiesPage", options, ["after", "limit"]);
    const { after, limit = 1000 } = options;
    const decode = ([keys, next]: [string[], string | null]) => ({ keys, next: next ?? undefined });
    const start = after === undefined ? null : textOf("after", after);
    return this.#run.ask(
      ["entities_page", textOf("the prefix", prefix), start, countOf("limit", limit)],
      decode,
    );
  }

  /** Deletes all entities and schedules of this agent. What the handler writes afterwards is kept. */
  deleteSelf(): void {
    this.#run.effect(["delete_self"]);
    this.#run.forgetValues();
  }

  /**
   * Calls an agent. The call takes effect at most once, however often this turn runs. Calls under `Promise.all`
   * run in parallel. After `timeoutMs`, a call that has not begun ends with `CALL_CANCELLED`.
   */
  call<Response>(call: Call<Response>, options?: { timeoutMs?: number }): Promise<Response> {
    if (options !== undefined) checkOptions("ctx.call", options, ["timeoutMs"]);
    const timeoutMs = options?.timeoutMs === undefined ? null : remainingMsOf("timeoutMs", options.timeoutMs);
    const decode = (payload: Uint8Array) => decodeResponse(call.method, payload);
    return this.#run.ask(["call", ...this.#target(call), timeoutMs], decode);
  }

  /** Sends a message when the turn is committed. It takes effect exactly once. `id` returns its message id. */
  send(call: Call, options: { delayMs?: number } = {}): { id(): Promise<string> } {
    checkOptions("ctx.send", options, ["delayMs"]);
    this.#run.effect(["send", ...this.#target(call), remainingMsOf("delayMs", options.delayMs ?? 0), null]);
    const index = this.#sends++;
    return { id: () => this.#run.ask(["send_id", index]) };
  }

  /** Sends a delayed message that a later turn can cancel. Replaces an earlier send with this name. */
  sendNamed(name: string, call: Call, options: { delayMs: number }): void {
    checkOptions("ctx.sendNamed", options, ["delayMs"]);
    const delayMs = remainingMsOf("delayMs", options.delayMs);
    this.#run.effect(["send", ...this.#target(call), delayMs, textOf("the name of a send", name)]);
  }

  cancelSend(name: string): void {
    this.cancelSchedule(name);
  }

  /** Sends a message whenever the schedule is due. Setting the same schedule again keeps its next due time. */
  schedule(name: string, call: Call, schedule: Schedule): void {
    checkOptions("ctx.schedule", schedule, SCHEDULE_OPTIONS);
    const { missed = "once", start, until } = schedule;
    if ("everyMs" in schedule === "cron" in schedule || !["once", "all", "skip"].includes(missed)) {
      throw new TypeError("a schedule has everyMs, or cron and zone; `missed` is 'once', 'all' or 'skip'");
    }
    const timing =
      "everyMs" in schedule
        ? millisecondsOf("everyMs", schedule.everyMs)
        : [textOf("cron", schedule.cron), textOf("zone", schedule.zone)];
    const startMs = start === undefined ? null : millisecondsOf("start", start);
    const untilMs = until === undefined ? null : millisecondsOf("until", until);
    this.#run.effect([
      "schedule",
      ...this.#target(call),
      textOf("the name", name),
      timing,
      missed,
      startMs,
      untilMs,
    ]);
  }

  cancelSchedule(name: string): void {
    this.#run.effect(["cancel_schedule", textOf("the name", name)]);
  }

  /**
   * Runs an action, which may use any I/O, and records its result. A turn that runs again gets that result.
   *
   * `name` must be unique within the handler. The value can be any data, including dates, maps and bigints. An
   * instance of a class keeps its fields, but not its methods. `result` checks the value against a schema.
   * An exception of the last attempt arrives as the refusal `ACTION_FAILED`.
   */
  run<S extends Schema>(
    name: string,
    action: Action<Input<S>>,
    options: ActionOptions & { result: S },
  ): Promise<Output<S>>;
  run<T>(name: string, action: Action<T>, options?: ActionOptions): Promise<T>;
  run(name: string, action: Action<unknown>, options: ActionOptions = {}): Promise<unknown> {
    return this.#run.actions.add(name, action, options);
  }

  /** Returns the key that the action with this name gets. */
  idempotencyKey(name: string): Promise<string> {
    return this.#run.ask(["idempotency_key", textOf("the name of an action", name)]);
  }

  /** Creates a promise, which can be completed until the handler has ended. Without a type, any JSON fits. */
  promise<S extends Schema = Schema>(type?: PromiseType<S>): Promise<OpenPromise<Output<S>>> {
    const label = type === undefined ? undefined : keyOf(type, "promise");
    if (label !== undefined && !isDeclared(this.#run.hosted.promises, label)) {
      throw this.#undeclared(`the promise '${label}'`);
    }
    const decode = ([handle, id]: [number, string]) => ({ id, handle, label, type: type?.type ?? ANY });
    return this.#run.ask(["promise", label], decode);
  }

  /** Waits for a promise. At the timeout, closes it and throws `PROMISE_TIMED_OUT`. */
  wait<T>(promise: OpenPromise<T>, timeoutMs: number): Promise<T> {
    const decode = (json: Uint8Array) => decodePromised(promise, json);
    return this.#run.wait(["wait", handleOf(promise), remainingMsOf("the timeout", timeoutMs)], decode);
  }

  /** Waits for a promise or a signal. Returns `undefined` at the timeout, and leaves the promise open. */
  waitFor<P extends Awaitable>(promise: P, timeoutMs: number): Promise<Promised<P> | undefined> {
    if (!isSignal(promise)) return this.#waitForPromise(promise, timeoutMs);
    const decode = (first: [number, Uint8Array] | null) =>
      first ? decodePromised(promise, first[1]) : undefined;
    const result = this.#run.waitForSignal(
      [sourceOf(promise)],
      remainingMsOf("the timeout", timeoutMs),
      decode,
    );
    return result as Promise<Promised<P> | undefined>;
  }

  async #waitForPromise<P extends Awaitable>(
    promise: P,
    timeoutMs: number,
  ): Promise<Promised<P> | undefined> {
    return (await this.waitForFirst({ promise }, timeoutMs))?.value;
  }

  /** Like `waitFor`, for the first promise with a result. Among several, the earliest in the object counts. */
  waitForFirst<Ps extends Record<string, Awaitable>>(
    promises: Ps,
    timeoutMs: number,
  ): Promise<First<Ps> | undefined> {
    const entries = Object.entries(promises);
    const decode = (first: [number, Uint8Array] | null) => {
      const entry = first && entries[first[0]];
      return entry ? { name: entry[0], value: decodePromised(entry[1], first[1]) } : undefined;
    };
    const sources = entries.map(([, promise]) => sourceOf(promise));
    const remainingMs = remainingMsOf("the timeout", timeoutMs);
    if (!Object.values(promises).some(isSignal))
      return this.#run.wait(["wait_first", sources, remainingMs], decode);
    return this.#run.waitForSignal(sources, remainingMs, decode) as Promise<First<Ps> | undefined>;
  }

  /** Waits for some time. The deadline survives failures. */
  sleep(ms: number): Promise<void> {
    return this.#run.wait(["wait_first", [], remainingMsOf("the time", ms)], () => undefined);
  }

  /** Closes a promise, and returns its value if it was completed. Do so before acting on its absence. */
  close<T>(promise: OpenPromise<T>): Promise<T | undefined> {
    const decode = (json: Uint8Array | null) => (json ? decodePromised(promise, json) : undefined);
    return this.#run.ask(["close", handleOf(promise)], decode);
  }

  /** Completes a named promise with this turn's commit. Returns `false` if it has a result already. */
  complete<S extends Schema>(promise: NamedPromise<S>, value: Input<S>): Promise<boolean> {
    const name = keyOf(promise, "namedPromise");
    return this.#run.ask([
      "complete",
      name,
      encodeItem(promise.type, value, `the value of the promise '${name}'`),
    ]);
  }

  /** Like `complete`, but the waiting handlers get `PROMISE_REJECTED` with this text. */
  reject(promise: NamedPromise, text: string): Promise<boolean> {
    return this.#run.ask(["reject", keyOf(promise, "namedPromise"), textOf("a rejection", text)]);
  }

  /** Returns the value of a named promise without waiting, or `undefined` if it has no result. */
  peek<S extends Schema>(promise: NamedPromise<S>): Promise<Output<S> | undefined> {
    const decode = (payload: Uint8Array | null) => (payload ? decodePromised(promise, payload) : undefined);
    return this.#run.ask(["peek", keyOf(promise, "namedPromise")], decode);
  }

  /** Deletes the result of a named promise. The handlers that have been waiting for it still get it. */
  reset(promise: NamedPromise): void {
    this.#run.effect(["reset", keyOf(promise, "namedPromise")]);
  }

  /** Adds a value to a signal's queue with this turn's commit. Throws `SIGNAL_FULL` if too many values wait. */
  signal<S extends Schema>(signal: Signal<S>, value: Input<S>): Promise<void> {
    const name = keyOf(signal, "signal");
    const payload = encodeItem(signal.type, value, `the value of the signal '${name}'`);
    return this.#run.ask(["signal", name, payload], () => undefined);
  }

  /**
   * Returns `false` if the message may have passed this point before the code had the change `name`. Put new
   * reads, calls, actions and waits under it, so that waiting workflows can continue.
   */
  patched(name: string): Promise<boolean> {
    return this.#run.ask(["patched", textOf("the name of a patch", name)]);
  }

  /** Publishes a protobuf message with this turn's commit. The type lists the schema in `publishes`. */
  publish<S extends Schema>(topic: string, schema: S, message: Input<S>, options: PublishOptions = {}): void {
    const type = compile(schema, "the second argument of ctx.publish", "input");
    const index = this.#run.host.catalog.messages.find(type);
    if (index === undefined || !this.#run.hosted.publishes.includes(index)) {
      throw new TypeError(`add the schema of this record to the option 'publishes' of ${this.#typeName}`);
    }
    this.#publish(topic, options, index, encodeMessage(type, message, `the record for '${topic}'`));
  }

  publishJson(topic: string, value: unknown, options: PublishOptions = {}): void {
    this.#publish(topic, options, null, encodeJson(value, `the record for '${topic}'`));
  }

  publishBytes(topic: string, value: Uint8Array | string, options: PublishOptions = {}): void {
    this.#publish(topic, options, null, bytesOf("the value of a record", value));
  }

  /** Deletes a key from a compacted topic. Its values must have been published with the option `key`. */
  publishTombstone(topic: string, key: Uint8Array | string): void {
    this.#publish(topic, { key: bytesOf("the key of a tombstone", key) }, null, null);
  }

  /** Returns the state after all of the agent's events. */
  state<State extends Schema>(source: EventSourced<State, Schema>): Promise<Output<State>> {
    return this.#historyOf(source).state();
  }

  /** Appends an event, applies it, and returns the new state. */
  emit<State extends Schema, Event extends Schema>(
    source: EventSourced<State, Event>,
    event: Input<Event>,
  ): Promise<Output<State>> {
    return this.#historyOf(source).emit(event, false);
  }

  /** Replaces all events with one opening event, and returns the state that follows from it alone. */
  restart<State extends Schema, Event extends Schema>(
    source: EventSourced<State, Event>,
    opening: Input<Event>,
  ): Promise<Output<State>> {
    return this.#historyOf(source).emit(opening, true);
  }

  /** Returns the number of events since the last restart. */
  eventCount(source: EventSourced): Promise<number> {
    this.#historyOf(source);
    return this.#run.ask(["len", "events"]);
  }

  /** Returns the events from `start` to before `end`, without those of variants that the schema lacks. */
  events<Event extends Schema>(
    source: EventSourced<Schema, Event>,
    start = 0,
    end = END,
  ): Promise<PastEvent<Output<Event>>[]> {
    return this.#historyOf(source).events(countOf("start", start), countOf("end", end));
  }

  /** Returns a message for each chunk that the agent's actions have emitted after the stream's cursor. */
  follow<S extends Schema, Message>(
    output: ActionOutput<S>,
    convert: (chunk: Chunk<Output<S>>) => Message,
  ): Promise<Updates<Message>>;
  /** Returns a message for each item after the stream's cursor. Handlers may only append to the list. */
  follow<S extends Schema, Message>(
    list: List<S>,
    convert: (item: Output<S>, index: number) => Message,
  ): Promise<Updates<Message>>;
  follow<Message>(
    source: List | ActionOutput,
    convert: (...of: never[]) => Message,
  ): Promise<Updates<Message>> {
    const converter = convert as (item: unknown, index?: number) => Message;
    return source?.kind === "output"
      ? this.#followOutput(source, converter)
      : this.#followList(source, converter);
  }

  #followOutput<Message>(
    output: ActionOutput,
    convert: (chunk: Chunk<unknown>) => Message,
  ): Promise<Updates<Message>> {
    return this.#run.ask(
      ["follow_output", keyOf(output, "output")],
      ([chunks, hasMore]: [[string, string, boolean, Uint8Array][], boolean]) => {
        const updates = new Updates<Message>();
        for (const [cursor, action, isFirst, payload] of chunks) {
          const value = decodeItem(output.type, payload, `a chunk of '${output.key}'`);
          updates.push(cursor, convert({ value, action, isFirst }));
        }
        updates.hasMore = hasMore;
        return updates;
      },
    );
  }

  #followList<Message>(
    list: List,
    convert: (item: unknown, index: number) => Message,
  ): Promise<Updates<Message>> {
    return this.#run.ask(
      ["follow", keyOf(list, "list")],
      ([first, items, hasMore]: [number, Uint8Array[], boolean]) => {
        const updates = new Updates<Message>();
        let index = first;
        for (const item of items) updates.push(index, convert(itemOf(list, index, item), index++));
        updates.hasMore = hasMore;
        return updates;
      },
    );
  }

  get #typeName(): string {
    return this.#run.hosted.type.name;
  }

  /** Encodes an item. Only declared entities can be written, so that the type check covers all data. */
  #encode(entity: Value | List, kind: string, item: unknown): Uint8Array {
    const key = keyOf(entity, kind);
    if (!isDeclared(this.#run.hosted.entities, key)) throw this.#undeclared(`the entity '${key}'`);
    return encodeItem(entity.type, item, `an item of entity '${key}'`);
  }

  #change(operation: [name: string, entity: string, ...values: unknown[]]): void {
    this.#run.effect(operation);
    this.#run.changeValue(operation[1], false);
  }

  #target(call: Call): [method: number, key: string, request: Uint8Array] {
    const method = methodOfCall(call, false);
    return [this.#run.host.catalog.idOf(method), call.key, encodeRequest(method, call.request)];
  }

  #publish(topic: string, options: PublishOptions, message: number | null, value: Uint8Array | null): void {
    checkOptions("publishing", options, ["key"]);
    const key = options.key === undefined ? null : bytesOf("the key of a record", options.key);
    this.#run.effect(["publish", textOf("the topic", topic), key, message, value]);
  }

  #historyOf(source: EventSourced): History {
    if (!source || source !== this.#run.hosted.events) throw this.#undeclared("this event-sourced state");
    this.#history ??= new History(this.#run, source);
    return this.#history;
  }

  #undeclared(what: string): TypeError {
    return new TypeError(
      `${this.#typeName} does not declare ${what}; add it to the list of implement([..], ..)`,
    );
  }
}

function itemOf(list: { key: string; type: Type }, index: number, payload: Uint8Array): unknown {
  return decodeItem(list.type, payload, `item ${index} of entity '${list.key}'`);
}
