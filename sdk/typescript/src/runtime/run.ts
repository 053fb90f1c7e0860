// One execution of a handler: its operations, its rounds and its outcome.

import { isUnused, type Method, nameOf, type Target } from "../agent.js";
import { Context } from "../context.js";
import { CallError } from "../errors.js";
import { withBytes } from "../http.js";
import type { Observer } from "../observer.js";
import { describe, problemOf } from "../schema/conversion.js";
import { read } from "../schema/read.js";
import { EMPTY } from "../schema/type.js";
import type { Updates } from "../updates.js";
import { Actions } from "./actions.js";
import type { Catalog, Hosted } from "./catalog.js";
import type { Message } from "./link.js";
import { unpack } from "./msgpack.js";
import { mayOverlap, Overlap, type Question } from "./overlap.js";
import { encodeMessage, fromWire, outcomeOf, type Result } from "./payloads.js";
import { numbersOf } from "./random.js";
import { SignalWait } from "./signal-wait.js";
import { framesOf, summaryOf } from "./trace.js";

/** What a run needs from its worker. */
export interface Host {
  readonly catalog: Catalog;
  /** The run whose code is executing. */
  readonly current: Run | undefined;
  send(message: Message): void;
  /** Writes what was sent, although the running code has not yielded. */
  flush(): void;
  /** Lets a run continue with the answers that it has already. */
  resume(run: Run): void;
  /** Passes an exception that fails a turn on to a test. */
  report(thrown: unknown): void;
  /** Logs a probable mistake, once for each text. */
  warn(run: Run, text: string): void;
  /** Forgets a run. `exception` holds what it has thrown, unless that was a refusal. */
  ended(run: Run, exception?: { thrown: unknown }): void;
}

export type Origin = [
  caller: string | null,
  metadata: Map<string, string>,
  record: [topic: string, partition: number, offset: number, timeMs: number] | null,
  claims: Map<string, string[]>,
];

export type Start = [
  name: string,
  run: number,
  method: number,
  key: string,
  messageId: string,
  nowMs: number,
  seed: Buffer,
  request: Uint8Array,
  values: (Uint8Array | null | false)[],
  origin: Origin | null,
  cursor: string | null,
  overlaps?: boolean,
];

const RUN_ADVICE = 'put timers and I/O into an action: await ctx.run("name", () => fetch(..))';

const CALL_FRAMES_MAX = 4;

export class Run implements Observer {
  readonly number: number;
  readonly key: string;
  readonly messageId: string;
  nowMs: number;
  private seed: Buffer;
  private numbers: Iterator<bigint, never> | undefined;
  private readonly values: Start[8];
  private operations: Message[] = [];
  /** The questions of the round that is being formed. */
  private questions: Question[] = [];
  /** The questions of the round that is being answered. */
  private asked: Question[] = [];
  /** Without overlap, waits are held back until a round has no other questions. */
  private readonly waits: Question[] = [];
  private startedOverlap: Overlap | undefined;
  private outcome: unknown[] | undefined;
  private failure: { thrown: unknown } | undefined;
  private unhandled: Map<Promise<unknown>, unknown> | undefined;
  private startedActions: Actions | undefined;
  /** The calls that the handler has created, each with an error whose stack has its line. */
  private readonly created: [call: Target, origin: Error][] = [];
  private hasRefusal = false;
  private isPersonal = false;
  private isOver = false;

  constructor(
    readonly host: Host,
    readonly hosted: Hosted,
    private readonly method: Method,
    private readonly start: Start,
  ) {
    this.number = start[1];
    this.key = start[3];
    this.messageId = start[4];
    this.nowMs = start[5];
    this.seed = start[6];
    this.values = start[8];
  }

  get actions(): Actions {
    this.startedActions ??= new Actions(this);
    return this.startedActions;
  }

  /** Absent if the node answers each round as a whole. */
  private get overlap(): Overlap | undefined {
    if (this.start[11]) this.startedOverlap ??= new Overlap();
    return this.startedOverlap;
  }

  /** Calls the handler. */
  async begin(): Promise<void> {
    const { method, start } = this;
    try {
      const request = this.request();
      if (this.outcome) return;
      const returned = await this.hosted.handlers[method.property]?.(
        new Context(this),
        request,
        start[10] ?? undefined,
      );
      this.checkTurn();
      this.outcome = method.options.stream ? this.updates(returned) : ["ok", this.response(returned)];
    } catch (thrown) {
      this.failure ??= { thrown };
    }
  }

  /** Adds an operation without a result. */
  effect(operation: Message): void {
    this.checkTurn();
    this.operations.push(operation);
  }

  /** Adds a question to the round. A `known` result takes a round too, so that it can't change the order. */
  ask<T>(operation: Message, decode: (value: never) => unknown = same, known?: Result): Promise<T> {
    this.checkTurn();
    if (!known) this.operations.push(operation);
    return new Promise((resolve, reject) =>
      this.questions.push({ operation, known, decode, resolve, reject }),
    );
  }

  /** Adds a question that may release the agent. */
  wait<T>(operation: Message, decode: (value: never) => unknown): Promise<T> {
    if (this.overlap) return this.ask(operation, decode);
    this.checkTurn();
    return new Promise((resolve, reject) => {
      this.waits.push({ operation, known: undefined, decode, resolve, reject });
    });
  }

  /** Like `wait`, if one of the sources is a signal. */
  waitForSignal<T>(sources: unknown[], timeoutMs: number, decode: (value: never) => T): Promise<T> {
    const untilMs = this.nowMs + timeoutMs;
    return new SignalWait(() => {
      const operation: Message = ["wait_first", sources, Math.max(0, untilMs - this.nowMs)];
      return { result: this.wait<T>(operation, decode), withdraw: () => this.withdraw(operation) };
    });
  }

  /** Returns the result of reading an entity's first item, if the worker has it. */
  knownValue(key: string): Result | undefined {
    const payload = this.values[this.hosted.values.get(key) ?? this.values.length];
    return payload === undefined || payload === false ? undefined : [true, payload];
  }

  /** Records a change of an entity: its new single value, or `false` for any other change. */
  changeValue(key: string, payload: Uint8Array | false): void {
    const index = this.hosted.values.get(key);
    if (index !== undefined && index < this.values.length) this.values[index] = payload;
  }

  forgetValues(): void {
    this.values.fill(false);
  }

  origin(): Origin | null {
    if (!this.isPersonal) this.operations.push(["personal"]);
    this.isPersonal = true;
    return this.start[9];
  }

  /** Returns the turn's next random number, like Rust's `Context::random_u64`. */
  randomU64(): bigint {
    // A recorded action is skipped when the turn runs again, which would shift all later numbers.
    this.checkTurn();
    this.numbers ??= numbersOf(this.seed);
    return this.numbers.next().value;
  }

  /** Answers the round's questions in their order, and then those of earlier rounds that have `ended`. */
  deliver(results: Result[], clock?: [nowMs: number, seed: Buffer] | null, ended?: [number, Result][]): void {
    if (this.isOver) return;
    if (clock) [this.nowMs, this.seed, this.numbers] = [...clock, undefined];
    let next = 0;
    for (const question of this.asked) answer(question, question.known ?? (results[next++] as Result));
    this.asked = [];
    if (ended) this.startedOverlap?.receive(ended);
    if (!this.failure) this.startedOverlap?.deliver(answer);
  }

  /** Ends the round or the run. Called when the microtask queue is empty. */
  settle(): void {
    if (this.isOver) return;
    if (!this.failure && this.startedOverlap?.isReady) {
      this.host.resume(this);
      return;
    }
    if (!this.mustGoOn()) {
      this.end();
      return;
    }
    if (this.failure) this.discardQuestions();
    const wait = this.questions.length === 0 ? this.waits.shift() : undefined;
    if (wait) this.operations.push(wait.operation);
    this.asked = wait ? [wait] : this.questions.filter((question) => !this.beginsToOverlap(question));
    this.questions = [];
    if (this.asked.length > 0 && this.asked.every(({ known }) => known)) {
      this.host.resume(this);
    } else {
      this.host.send(["round", this.number, this.operations]);
      this.operations = [];
    }
  }

  onRace(): void {
    const { overlap } = this;
    if (overlap) overlap.hasRaced = true;
  }

  onAll(gathered: Promise<unknown>): Promise<unknown> | undefined {
    const { overlap } = this;
    if (!overlap) return undefined;
    return new Promise((resolve, reject) => {
      gathered.then(resolve, (error) => {
        if (this.host.current === this) overlap.hold(() => reject(error));
        else reject(error);
      });
    });
  }

  /** Fails the turn, even if the handler catches the error. Returns that error. */
  fail(thrown: unknown): unknown {
    this.failure ??= { thrown };
    return thrown;
  }

  hasFailedWith(thrown: unknown): boolean {
    return this.failure !== undefined && this.failure.thrown === thrown;
  }

  onCall(call: Target): void {
    // The author's frame follows this one and those that create the call.
    const limit = Error.stackTraceLimit;
    Error.stackTraceLimit = CALL_FRAMES_MAX;
    this.created.push([call, new Error()]);
    Error.stackTraceLimit = limit;
  }

  onRefusal(): void {
    this.hasRefusal = true;
  }

  /** Notes a rejection without a handler. The handler may still await the promise in a later round. */
  addUnhandled(promise: Promise<unknown>, thrown: unknown): void {
    this.unhandled ??= new Map();
    this.unhandled.set(promise, thrown);
  }

  removeUnhandled(promise: Promise<unknown>): void {
    this.unhandled?.delete(promise);
  }

  /** Abandons the handler, whose promises then never settle, and aborts its actions. */
  drop(exception?: { thrown: unknown }): void {
    this.isOver = true;
    this.startedActions?.abortAll();
    this.host.ended(this, exception);
  }

  /** Fails the turn if its code runs at a time that the node has not chosen. */
  private checkTurn(): void {
    if (this.host.current === this && !this.isOver) return;
    const name = nameOf(this.method);
    if (this.isOver) throw new Error(`the turn of ${name} has ended, so its context no longer works`);
    const thrown = new Error(
      `${name} has used its context inside an action, or has continued after a timer or I/O; ` +
        `let actions return their values, and ${RUN_ADVICE}`,
    );
    throw this.fail(thrown);
  }

  /** Returns `true` if the run needs another round. */
  private mustGoOn(): boolean {
    const overlap = this.startedOverlap;
    if (!this.outcome && !this.failure) return this.openQuestion() !== undefined;
    if (overlap?.hasRaced) return false;
    if (overlap?.hasJobs) {
      overlap.hasLingered = true;
      return true;
    }
    // `Promise.all` rejects with the first refusal of its branches, and the others go on.
    const mayGoOn = this.hasRefusal || overlap?.hasLingered === true;
    return !this.failure && mayGoOn && this.openQuestion() !== undefined;
  }

  private openQuestion(): Question | undefined {
    return this.questions[0] ?? this.waits[0] ?? this.startedOverlap?.open.values().next().value;
  }

  private beginsToOverlap(question: Question): boolean {
    const overlap = mayOverlap(question.operation) ? this.overlap : undefined;
    overlap?.begin(question);
    return overlap !== undefined;
  }

  /** Ends a wait without a result. Returns `false` if it has one already. */
  private withdraw(wait: Message): boolean {
    const number = this.startedOverlap?.withdraw(wait);
    if (number !== undefined) {
      this.operations.push(["abandon", number]);
      return true;
    }
    const isUnsent = this.questions.some(({ operation }) => operation === wait);
    this.questions = this.questions.filter(({ operation }) => operation !== wait);
    this.operations = this.operations.filter((operation) => operation !== wait);
    return isUnsent;
  }

  /** Forgets the questions that the handler has asked since the last round. */
  private discardQuestions(): void {
    const discarded = new Set(this.questions.map(({ operation }) => operation));
    this.operations = this.operations.filter((operation) => !discarded.has(operation));
    this.questions = [];
  }

  private end(): void {
    if (this.startedOverlap?.hasRaced) {
      // The node cancels what is left.
      this.discardQuestions();
      this.operations = this.operations.filter((operation) => !mayOverlap(operation));
      this.startedOverlap.open.clear();
    }
    const failure = this.failure ?? this.mistake();
    if (!failure) {
      for (const [call, origin] of this.created.filter(([call]) => isUnused(call))) {
        const text = `${nameOf(call.method)}(..) only creates a call, which has no effect; pass it to ctx.call or ctx.send`;
        this.host.warn(this, [text, ...framesOf(origin).slice(0, 1)].join(", "));
      }
      this.host.send(["end", this.number, this.operations, this.outcome]);
      this.drop();
      return;
    }
    const { thrown } = failure;
    const isRefusal = thrown instanceof CallError;
    const outcome = isRefusal
      ? outcomeOf(thrown)
      : ["exception", summaryOf(thrown), framesOf(thrown).join("\n")];
    // Streams share a run among clients, and that includes its refusal.
    const operations: unknown[] = this.isPersonal ? [["personal"]] : [];
    if (this.method.options.http)
      operations.push(["discarded", [...new Set(this.operations.map(([name]) => name))]]);
    this.host.send(["end", this.number, operations, outcome]);
    this.drop(isRefusal ? undefined : failure);
  }

  /** Returns the error of a handler that has not thrown, but can't end well. */
  private mistake(): { thrown: unknown } | undefined {
    const open = this.openQuestion();
    if (this.outcome && !open && !this.unhandled?.size) return undefined;
    const name = nameOf(this.method);
    for (const cause of this.unhandled?.values() ?? []) {
      const thrown = new Error(`${name} has not awaited a promise that was rejected`, { cause });
      thrown.stack = [`Error: ${thrown.message}`, ...framesOf(cause)].join("\n    ");
      return { thrown };
    }
    const text = open
      ? `${name} has returned while its operation '${open.operation[0]}' was still open; await each operation, ` +
        "pass it to Promise.race, or use ctx.send for a message without a response"
      : `${name} awaits something other than its context; use ctx.sleep for a pause, and ${RUN_ADVICE}`;
    return { thrown: new Error(text) };
  }

  private request(): unknown {
    try {
      return read(this.method.request, unpack(this.start[7]), "message");
    } catch (error) {
      this.outcome = ["malformed", problemOf(error)];
      return undefined;
    }
  }

  private response(value: unknown): Uint8Array {
    const type = this.method.response;
    const isEmpty = type.kind === "object" && type.fields.length === 0;
    return encodeMessage(
      isEmpty ? EMPTY : type,
      isEmpty ? {} : this.method.options.http ? withBytes(value) : value,
      `the response of ${nameOf(this.method)}`,
    );
  }

  private updates(returned: unknown): unknown[] {
    const updates = returned as Updates<unknown> | undefined;
    if (!Array.isArray(updates?.messages) || typeof updates.isEnd !== "boolean") {
      throw new TypeError(
        `${nameOf(this.method)} streams, but has returned ${describe(returned)}; ` +
          "return ctx.follow(list, convert), Updates.latest(message) or new Updates()",
      );
    }
    const messages = updates.messages.map(([cursor, message]) => [cursor, this.response(message)]);
    return ["updates", messages, updates.isEnd && !updates.hasMore];
  }
}

function answer({ decode, resolve, reject }: Question, [isOk, value]: Result): void {
  try {
    if (isOk) resolve(decode(value as never) as never);
    else reject(fromWire(value));
  } catch (error) {
    reject(error);
  }
}

function same(value: unknown): unknown {
  return value;
}
