// The process `afdg test-grid`, for which the test acts as the worker.

import { AsyncLocalStorage } from "node:async_hooks";
import { type ChildProcess, spawn } from "node:child_process";
import type { Socket } from "node:net";
import type { Implementation } from "../agent.js";
import { findProgram, startFailure } from "../program.js";
import { Catalog } from "../runtime/catalog.js";
import { Link, type Message } from "../runtime/link.js";
import { fromWire, type Result } from "../runtime/payloads.js";
import { Runner } from "../runtime/runner.js";
import { reportOf } from "../runtime/trace.js";

/** The session whose handler or action is executing. */
const serving = new AsyncLocalStorage<Session>();

export class Session {
  readonly catalog: Catalog;
  private readonly child: ChildProcess;
  private readonly runner: Runner;
  private readonly exited: Promise<void>;
  /** The end of the last command. Commands run one at a time. */
  private last: Promise<unknown>;
  private onReply: ((result: Result | undefined) => void) | undefined;
  /** The exceptions and defects of the current command. */
  private problems: unknown[] = [];
  /** Why no more commands can run. */
  private end: Error | undefined;

  constructor(implementations: readonly Implementation[], flags: string[], rethrows: boolean) {
    this.catalog = new Catalog(implementations);
    const program = findProgram();
    this.child = spawn(program, ["test-grid", ...flags], { stdio: ["pipe", "pipe", "inherit"] });
    const link = new Link((frame) => this.child.stdin?.write(frame));
    this.runner = new Runner(this.catalog, link, (thrown) => rethrows && this.problems.push(thrown));
    this.child.stdout?.on("data", (chunk: Buffer) => this.receive(link.receive(chunk)));
    // A write fails only if the program has ended, which is reported below.
    this.child.stdin?.on("error", () => {});
    this.child.on("error", (error) => this.stop(startFailure(program, error)));
    this.exited = new Promise((resolve) => {
      this.child.on("close", (code, signal) => {
        this.stop(new Error(`afdg test-grid has ended with ${signal ?? `the exit code ${code}`}`));
        resolve();
      });
    });
    const started = this.exchange(this.catalog.hello()).then((ready) => ready && this.catalog.hooks.start());
    this.last = started.catch((thrown) =>
      this.stop(new Error(`a start hook has failed: ${reportOf(thrown)}`)),
    );
  }

  /** Runs a command, and returns its value. */
  async command<T>(...command: Message): Promise<T> {
    if (serving.getStore() === this && this.onReply) {
      const thrown = new Error(
        "a handler or an action has used its own test grid, which runs one command at a time; " +
          "use grid.start, and give the next command from the test",
      );
      this.problems.push(thrown);
      throw thrown;
    }
    const done = this.last.then(async () => {
      const result = await this.exchange(["command", ...command]);
      return { result, problems: this.problems.splice(0) };
    });
    this.last = done;
    const { result, problems } = await done;
    if (problems.length > 0) throw problems[0];
    if (!result) throw new Error(this.end?.message);
    if (!result[0]) throw fromWire(result[1]);
    return result[1] as T;
  }

  async close(): Promise<void> {
    this.stop(new Error("the test grid is closed; await each of its commands before the test ends"));
    this.keepAlive(true);
    this.child.stdin?.end();
    await this.exited;
    await this.catalog.hooks.stop();
  }

  /** Returns the reply, or `undefined` if the program has ended. */
  private exchange(message: Message): Promise<Result | undefined> {
    if (this.end) return Promise.resolve(undefined);
    this.keepAlive(true);
    this.runner.send(message);
    return new Promise((resolve) => {
      this.onReply = resolve;
    });
  }

  private receive(messages: Message[]): void {
    if (this.end) return;
    for (const message of messages) {
      const [name, value] = message;
      if (name === "ready") this.reply([true, null]);
      else if (name === "reply") this.reply(value as Result);
      else if (name === "failed") this.stop(new Error(value as string));
      else if (name === "defect") this.problems.push(new Error(value as string));
      else serving.run(this, () => this.runner.receive([message]));
    }
  }

  private reply(result: Result | undefined): void {
    if (!this.end) this.keepAlive(false);
    this.onReply?.(result);
    this.onReply = undefined;
  }

  private stop(why: Error): void {
    this.end ??= why;
    this.runner.dropAll();
    this.reply(undefined);
  }

  /** An idle grid does not keep the process alive, so a test that forgets to close it still ends. */
  private keepAlive(isBusy: boolean): void {
    for (const handle of [
      this.child,
      this.child.stdin as Socket | null,
      this.child.stdout as Socket | null,
    ]) {
      if (isBusy) handle?.ref();
      else handle?.unref();
    }
  }
}
