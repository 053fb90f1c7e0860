// Runs the attempts of one run's actions. The node decides about retries and time limits.

import { AsyncResource } from "node:async_hooks";
import { checkOptions } from "../agent.js";
import { CallError, Refused } from "../errors.js";
import type { Action, ActionOptions } from "../operations.js";
import { compile } from "../schema/compile.js";
import { ANY, type Schema, type Type } from "../schema/type.js";
import { pack } from "./msgpack.js";
import { countOf, decodeItem, encodeItem, millisecondsOf, textOf, toWire } from "./payloads.js";
import type { Run } from "./run.js";
import { reportOf, summaryOf } from "./trace.js";

const OPTIONS = ["attempts", "backoffFirstMs", "backoffMaxMs", "timeoutMs", "record", "result"];
/** The recorded form of `null` without a schema. Nil stands for `undefined`, which most actions return. */
const NULL = Buffer.from(pack({ "afdg.null": true }));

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
    const type = options.result && compile(options.result, what);
    const decode = (payload: Uint8Array) => {
      if (type) return decodeItem(type, payload, what);
      return NULL.equals(payload) ? null : (decodeItem(ANY, payload, what) ?? undefined);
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
      ],
      decode,
    );
    // Tracing and logging libraries find their context in an `AsyncLocalStorage`.
    this.added.push({ name, action: AsyncResource.bind(action), type });
    return value;
  }

  async execute(index: number, attempt: number, idempotencyKey: string): Promise<void> {
    const { name, action, type } = this.added[index] as Added;
    const { host, number } = this.run;
    const controller = new AbortController();
    this.running.set(`${index}/${attempt}`, controller);
    let outcome: unknown[];
    try {
      outcome = outcomeOfValue(
        name,
        type,
        await action(idempotencyKey, { attempt, signal: controller.signal }),
      );
    } catch (thrown) {
      if (controller.signal.aborted) return;
      const isRefusal = thrown instanceof CallError;
      if (!isRefusal) {
        host.send(["log", number, "warn", `attempt ${attempt} of '${name}' has failed: ${reportOf(thrown)}`]);
      }
      const text = `the action '${name}' has failed: ${summaryOf(thrown)}`;
      outcome = [
        "refused",
        toWire(isRefusal ? thrown : new Refused("ACTION_FAILED", text, { code: "ABORTED" })),
      ];
    }
    if (this.running.delete(`${index}/${attempt}`)) host.send(["executed", number, index, attempt, outcome]);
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

function outcomeOfValue(name: string, type: Type | undefined, value: unknown): unknown[] {
  try {
    return ["ok", value === null && !type ? NULL : encodeItem(type ?? ANY, value, `the result of '${name}'`)];
  } catch (error) {
    const advice = type ? "" : "; return plain data, or give ctx.run a schema as the option `result`";
    return ["unwritable", `${error instanceof CallError ? error.message : summaryOf(error)}${advice}`];
  }
}
