// Runs the attempts of one run's actions. The node decides about retries and time limits.

import { AsyncResource } from "node:async_hooks";
import { checkOptions } from "../agent.js";
import { type ActionOutput, keyOf } from "../declarations.js";
import { CallError, Refused } from "../errors.js";
import type { Action, ActionOptions } from "../operations.js";
import { compile } from "../schema/compile.js";
import { Mismatch, problemOf } from "../schema/conversion.js";
import type { Schema, Type } from "../schema/type.js";
import { write } from "../schema/write.js";
import { pack, unpack } from "./msgpack.js";
import { countOf, decodeItem, millisecondsOf, textOf, toWire, unreadable } from "./payloads.js";
import { readResult, writeResult } from "./results.js";
import type { Run } from "./run.js";
import { framesOf, summaryOf } from "./trace.js";

const OPTIONS = ["attempts", "backoffFirstMs", "backoffMaxMs", "timeoutMs", "limit", "record", "result"];

interface Added {
  name: string;
  action: Action<unknown>;
  type: Type | undefined;
}

export class Actions {
  private readonly added: Added[] = [];
  private readonly running = new Map<string, AbortController>();

  constructor(private readonly run: Run) {}

  /** Asks the node for the action's value. */
  add<T>(name: string, action: Action<unknown>, options: ActionOptions & { result?: Schema }): Promise<T> {
    checkOptions("ctx.run", options, OPTIONS);
    if (typeof action !== "function") {
      throw new TypeError("an action is a function that starts the work; write ctx.run(name, () => work())");
    }
    const { attempts = 1, backoffFirstMs = 100, backoffMaxMs = 10_000, timeoutMs = 60_000 } = options;
    const what = `the result of '${name}'`;
    const type = options.result && compile(options.result, what, "input");
    const decode = (payload: Uint8Array) => {
      try {
        return type ? decodeItem(type, payload, what) : readResult(unpack(payload));
      } catch (error) {
        // The action has succeeded, so the handler must not go on as if it had failed.
        throw this.run.fail(
          error instanceof CallError ? error : unreadable(`${what} can't be decoded: ${problemOf(error)}`),
        );
      }
    };
    const value = this.run.ask<T>(
      [
        "run",
        textOf("the name of an action", name),
        countOf("attempts", attempts),
        millisecondsOf("backoffFirstMs", backoffFirstMs),
        millisecondsOf("backoffMaxMs", backoffMaxMs),
        millisecondsOf("timeoutMs", timeoutMs),
        options.record !== false,
        options.limit === undefined ? null : textOf("the name of a limit", options.limit),
      ],
      decode,
    );
    // Tracing and logging libraries find their context in an `AsyncLocalStorage`.
    this.added.push({ name, action: AsyncResource.bind(action), type });
    return value;
  }

  async execute(index: number, attempt: number, idempotencyKey: string, traceparent?: string): Promise<void> {
    const { name, action, type } = this.added[index] as Added;
    const { host, number } = this.run;
    const controller = new AbortController();
    this.running.set(`${index}/${attempt}`, controller);
    const emit = (output: ActionOutput, value: unknown): void => {
      const payload = encodeChunk(output, value);
      if (!this.running.has(`${index}/${attempt}`)) return;
      host.send(["chunk", number, index, attempt, output.key, payload]);
      host.flush();
    };
    let outcome: unknown[];
    try {
      outcome = outcomeOfValue(
        type,
        await action(idempotencyKey, { attempt, signal: controller.signal, traceparent, emit }),
      );
    } catch (thrown) {
      if (controller.signal.aborted) return;
      outcome = this.outcomeOfFailure(name, attempt, thrown);
    }
    if (this.running.delete(`${index}/${attempt}`)) host.send(["executed", number, index, attempt, outcome]);
  }

  private outcomeOfFailure(name: string, attempt: number, thrown: unknown): unknown[] {
    const { host, number } = this.run;
    if (this.run.hasFailedWith(thrown) || isMistake(thrown)) {
      host.report(thrown);
      return ["exception", `in the action '${name}': ${summaryOf(thrown)}`, framesOf(thrown).join("\n")];
    }
    if (thrown instanceof CallError) return ["refused", toWire(thrown)];
    const line = `attempt ${attempt} of '${name}' has failed: ${summaryOf(thrown)}`;
    host.send(["log", number, "warn", line, framesOf(thrown).join("\n")]);
    const text = `the action '${name}' has failed: ${summaryOf(thrown)}`;
    return ["refused", toWire(new Refused("ACTION_FAILED", text, { code: "ABORTED" }))];
  }

  cancel(index: number, attempt: number): void {
    const controller = this.running.get(`${index}/${attempt}`);
    this.running.delete(`${index}/${attempt}`);
    controller?.abort(new DOMException("the attempt has exceeded its timeoutMs", "TimeoutError"));
  }

  abortAll(): void {
    const controllers = [...this.running.values()];
    this.running.clear();
    for (const controller of controllers)
      controller.abort(new DOMException("the turn has ended", "AbortError"));
  }
}

function encodeChunk(output: ActionOutput, value: unknown): Uint8Array {
  const name = keyOf(output, "output");
  try {
    return pack(write(output.type, value, "item"));
  } catch (error) {
    const text = `a chunk of '${name}' can't be encoded: ${problemOf(error)}`;
    throw new Refused("CHUNK_INVALID", text, { code: "INTERNAL", final: true });
  }
}

function outcomeOfValue(type: Type | undefined, value: unknown): unknown[] {
  try {
    return ["ok", pack(type ? write(type, value, "item") : writeResult(value))];
  } catch (error) {
    return ["unwritable", error instanceof Mismatch ? problemOf(error) : summaryOf(error)];
  }
}

/** No other attempt and no other data would avoid such an error. `fetch` reports the network's as `TypeError`s. */
function isMistake(thrown: unknown): boolean {
  try {
    const { name, code } = thrown as NodeJS.ErrnoException;
    return name === "ReferenceError" || code === "ERR_MODULE_NOT_FOUND" || code === "MODULE_NOT_FOUND";
  } catch {
    return false;
  }
}
