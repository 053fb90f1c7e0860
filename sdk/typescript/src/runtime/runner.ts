// Handles the node's messages.
//
// Each message is one step, and each step has its own immediate. Node empties the microtask queue and reports
// unhandled rejections between two immediates. So the next immediate knows that the step's round is complete,
// and all code in between belongs to one run. `AsyncLocalStorage` would tell that too, but slows all promises.

import { performance } from "node:perf_hooks";
import timers from "node:timers";
import { observer } from "../observer.js";
import { Mismatch } from "../schema/conversion.js";
import { fromJson } from "../schema/json.js";
import { read } from "../schema/read.js";
import type { Catalog } from "./catalog.js";
import { watchCombinators } from "./combinators.js";
import type { Link, Message } from "./link.js";
import { unpack } from "./msgpack.js";
import type { Result } from "./payloads.js";
import { type Host, Run, type Start } from "./run.js";
import { framesOf, summaryOf } from "./trace.js";

/** Taken once, so that a test's fake timers don't stop its handlers. */
const { setImmediate } = timers;
const clock = performance.now.bind(performance);
const FLUSH_EVERY_MS = 20;

/** A message of the node, or a run that has all of its answers. */
type Step = Message | Run;

export class Runner implements Host {
  private running: Run | undefined;
  private readonly warnings = new Set<string>();
  private readonly runs = new Map<number, Run>();
  private readonly runsOfRejections = new WeakMap<Promise<unknown>, Run>();
  /** The steps whose immediates are scheduled. They follow each other, without any others in between. */
  private batch: Step[] = [];
  private position = 0;
  private waiting: Step[] = [];
  private isScheduled = false;
  private flushedMs = 0;

  constructor(
    readonly catalog: Catalog,
    private readonly link: Link,
    private readonly onException?: (thrown: unknown) => void,
  ) {
    watchCombinators();
  }

  get current(): Run | undefined {
    return this.running;
  }

  private set current(run: Run | undefined) {
    this.running = run;
    observer.current = run;
  }

  receive(messages: Message[]): void {
    for (const message of messages) this.waiting.push(message);
    this.schedule();
  }

  send(message: Message): void {
    this.link.send(message);
    this.schedule();
  }

  flush(): void {
    this.link.flush();
  }

  resume(run: Run): void {
    this.waiting.push(run);
  }

  report(thrown: unknown): void {
    this.onException?.(thrown);
  }

  warn(run: Run, text: string): void {
    if (this.warnings.has(text)) return;
    this.warnings.add(text);
    this.send(["log", run.number, "warn", text]);
  }

  ended(run: Run, exception?: { thrown: unknown }): void {
    this.runs.delete(run.number);
    if (exception) this.report(exception.thrown);
  }

  /** Charges an unhandled rejection to the current run. Without one, it can only be logged. */
  addUnhandled(thrown: unknown, promise: Promise<unknown>): void {
    if (this.current) {
      this.current.addUnhandled(promise, thrown);
      this.runsOfRejections.set(promise, this.current);
    } else {
      const line = `unhandled rejection outside of a handler: ${summaryOf(thrown)}`;
      this.send(["log", null, "error", line, framesOf(thrown).join("\n")]);
    }
  }

  removeUnhandled(promise: Promise<unknown>): void {
    this.runsOfRejections.get(promise)?.removeUnhandled(promise);
  }

  dropAll(): void {
    for (const run of this.runs.values()) run.drop();
  }

  private schedule(): void {
    if (this.isScheduled) return;
    this.isScheduled = true;
    this.flushedMs = clock();
    this.scheduleBatch();
  }

  private scheduleBatch(): void {
    this.batch = this.waiting;
    this.waiting = [];
    this.position = 0;
    for (let count = 0; count <= this.batch.length; count++) setImmediate(this.advance);
  }

  /** Completes the previous step, and begins the next one. */
  private readonly advance = (): void => {
    const previous = this.current;
    this.current = undefined;
    previous?.settle();
    const step = this.batch[this.position++];
    const isIdle = !step && this.waiting.length === 0;
    if (isIdle || clock() - this.flushedMs >= FLUSH_EVERY_MS) {
      this.link.flush();
      this.flushedMs = clock();
    }
    if (step) this.perform(step);
    else if (isIdle) this.isScheduled = false;
    else this.scheduleBatch();
  };

  private perform(step: Step): void {
    if (step instanceof Run) {
      this.current = step;
      step.deliver([]);
      return;
    }
    const [name, number] = step as [string, number];
    switch (name) {
      case "start":
        this.start(step as Start);
        break;
      case "results":
        this.current = this.runs.get(number);
        this.current?.deliver(
          step[2] as Result[],
          step[3] as [number, Buffer] | null,
          step[4] as [number, Result][],
        );
        break;
      case "execute":
        void this.runs
          .get(number)
          ?.actions.execute(
            step[2] as number,
            step[3] as number,
            step[4] as string,
            (step[5] as string | null) ?? undefined,
          );
        break;
      case "cancel":
        this.runs.get(number)?.actions.cancel(step[2] as number, step[3] as number);
        break;
      case "drop":
        this.runs.get(number)?.drop();
        break;
      case "check":
        this.send(
          this.check(number, step[2] as number, step[3] as string, step[4] as number, step[5] as Buffer),
        );
        break;
      case "ping":
        this.send(["pong"]);
        break;
    }
  }

  private start(start: Start): void {
    const { method, hosted } = this.catalog.methods[start[2]] ?? {};
    if (!method || !hosted)
      throw new Error(`the node has started the method ${start[2]}, which is not hosted`);
    this.current = new Run(this, hosted, method, start);
    this.runs.set(this.current.number, this.current);
    void this.current.begin();
  }

  private check(number: number, type: number, kind: string, index: number, value: Buffer): Message {
    const hosted = this.catalog.hosted[type];
    const declared = kind === "item" ? hosted?.entities[index] : hosted?.promises[index];
    if (!declared)
      throw new Error(`the node has asked about the undeclared ${kind} ${index} of the type ${type}`);
    const ignored: string[] = [];
    try {
      if (kind === "item") read(declared.type, unpack(value), "item", ignored);
      else fromJson(declared.type, value.toString(), "json", ignored);
      return ["checked", number, null, ignored, null];
    } catch (error) {
      return ["checked", number, error instanceof Mismatch ? error.message : summaryOf(error), [], null];
    }
  }
}
