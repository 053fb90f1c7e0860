// Runs the steps of a script. README.md defines them.

import { appendFileSync, existsSync, readFileSync } from "node:fs";
import { setTimeout as pause } from "node:timers/promises";
import {
  CallError,
  CODES,
  type Code,
  type Context,
  eventSourced,
  list,
  namedPromise,
  type OpenPromise,
  promise,
  Refused,
  value,
} from "afdg";
import { z } from "zod";
import * as declarations from "./declarations.js";

const PAUSE_MS = 10;
const TYPES = { ...declarations };

type Json = z.infer<ReturnType<typeof z.json>>;
type Step = [name: string, ...parameters: unknown[]];
type Receiver = [type: "HoldingA", key: string];
type Target = [...Receiver, method: "Run" | "Read" | "Transact" | "Snapshot", steps: string];
type Missed = "once" | "all" | "skip";

interface Plan {
  name: string;
  file: string;
  outcomes: string[];
  attempts: number;
  timeout_ms: number;
  after: string;
}

const Event = z
  .discriminatedUnion("kind", [
    z.object({ kind: z.literal("added"), amount: z.int() }),
    z.object({ kind: z.literal("renamed"), name: z.string() }),
  ])
  .meta({ title: "conformance.v1.Event" });

export const count = value("count", z.int().default(0));
export const lines = list("lines", z.string());
export const items = list("*", z.json());
export const amount = promise("amount", z.int());
export const ledger = eventSourced({
  state: z.object({ total: z.int().default(0), name: z.string().default("") }),
  event: Event,
  topic: "records",
  apply(state, event) {
    if (event.kind === "added") state.total += event.amount;
    else state.name = event.name;
  },
});
const single = value("*", z.json());
const named = namedPromise("*", z.string());

export async function report(ctx: Context, script: string): Promise<string> {
  const table: Record<string, (...parameters: never[]) => unknown> = {
    ...controlSteps(ctx, run),
    ...dataSteps(ctx),
    ...messageSteps(ctx),
    ...outsideSteps(ctx),
  };
  async function run(steps: Step[]): Promise<unknown[]> {
    const results = [];
    for (const [name, ...parameters] of steps) {
      const step = table[name];
      if (step === undefined) throw new Refused("SCRIPT_INVALID", name);
      results.push(await step(...(parameters as never[])));
    }
    return results;
  }
  return JSON.stringify(await run(JSON.parse(script)));
}

function controlSteps(ctx: Context, run: (steps: Step[]) => Promise<unknown[]>) {
  return {
    try: (steps: Step[]) => caught(run(steps)),
    async repeat(times: number, steps: Step[]) {
      for (let done = 0; done < times; done++) await run(steps);
    },
    gather: (scripts: Step[][]) => Promise.all(scripts.map(run)),
    refuse(code: number, reason: string, final: boolean) {
      throw new Refused(reason, "the script says so", {
        code: CODES[code] as Code,
        metadata: { detail: "é" },
        final,
      });
    },
    throw() {
      throw new Error("the script says so");
    },
    exit_once(file: string) {
      if (append(file, "run") === 1) process.kill(process.pid, "SIGKILL");
    },
    identity: () => [ctx.key, ctx.messageId, ctx.nowMs],
    origin: (name: string) => [ctx.caller, ctx.metadata(name)],
    random: () => String(ctx.randomU64()),
    idempotency_key: (name: string) => ctx.idempotencyKey(name),
  };
}

function dataSteps(ctx: Context) {
  return {
    count: () => ctx.get(count),
    async add(added: number) {
      const sum = (await ctx.get(count)) + added;
      ctx.set(count, sum);
      return sum;
    },
    unwritable: () => ctx.set(count, Symbol() as never),
    replace: (entity: string, item: Json) => ctx.set(single.at(entity), item),
    push: (entity: string, item: Json) => ctx.push(items.at(entity), item),
    set: (entity: string, index: number, item: Json) => ctx.setItem(items.at(entity), index, item),
    truncate: (entity: string, length: number) => ctx.truncate(items.at(entity), length),
    clear: (entity: string) => ctx.clear(items.at(entity)),
    delete_self: () => ctx.deleteSelf(),
    get: (entity: string, index: number) => ctx.item(items.at(entity), index),
    range: (entity: string, start: number, end: number) => ctx.range(items.at(entity), start, end),
    len: (entity: string) => ctx.length(items.at(entity)),
    entities: (prefix: string) => ctx.entities(prefix),
    async entities_page(prefix: string, after: string | null, limit: number) {
      const page = await ctx.entitiesPage(prefix, after === null ? { limit } : { after, limit });
      return [page.keys, page.next];
    },
    emit: (event: number | string) => ctx.emit(ledger, eventOf(event)),
    restart: (event: number | string) => ctx.restart(ledger, eventOf(event)),
    state: async () => [await ctx.state(ledger), await ctx.eventCount(ledger)],
    async events(start: number, end: number) {
      const events = await ctx.events(ledger, start, end);
      return events.map(({ timeMs, event }) => [timeMs, event.kind === "added" ? event.amount : event.name]);
    },
  };
}

function messageSteps(ctx: Context) {
  async function call(target: Target, timeoutMs: number | null = null): Promise<unknown> {
    return JSON.parse((await ctx.call(callOf(target), timeoutMs === null ? {} : { timeoutMs })).results);
  }
  return {
    call,
    call_all: (targets: Target[], timeoutMs: number | null) =>
      Promise.all(targets.map((target) => caught(call(target, timeoutMs)))),
    async copy_sample(from: Receiver, to: Receiver) {
      await ctx.call(at(to).store({ sample: await ctx.call(at(from).load()) }));
    },
    send: (target: Target, delayMs: number) => ctx.send(callOf(target), { delayMs }).id(),
    send_named: (name: string, target: Target, delayMs: number) =>
      ctx.sendNamed(name, callOf(target), { delayMs }),
    cancel_send: (name: string) => ctx.cancelSend(name),
    schedule(
      name: string,
      target: Target,
      timing: number | [string, string],
      missed: Missed,
      bounds: [number, number] | null,
    ) {
      const when = typeof timing === "number" ? { everyMs: timing } : { cron: timing[0], zone: timing[1] };
      ctx.schedule(name, callOf(target), {
        ...when,
        missed,
        ...(bounds && { start: bounds[0], until: bounds[1] }),
      });
    },
    cancel_schedule: (name: string) => ctx.cancelSchedule(name),
    publish(topic: string, key: string | null, format: string, text: string) {
      const options = key === null ? {} : { key };
      if (format === "note") ctx.publish(topic, declarations.Note, { text }, options);
      else if (format === "json") ctx.publishJson(topic, [text], options);
      else if (format === "bytes") ctx.publishBytes(topic, text, options);
      else ctx.publishTombstone(topic, key ?? "");
    },
  };
}

function outsideSteps(ctx: Context) {
  const plain = new Map<string, OpenPromise<unknown>>();
  const typed = new Map<string, OpenPromise<unknown>>();
  const source = (name: string) => plain.get(name) ?? typed.get(name) ?? named.at(name);
  const run = (plan: Plan) =>
    ctx.run(plan.name, (idempotencyKey) => attempt(plan, idempotencyKey), {
      result: z.int(),
      attempts: plan.attempts,
      timeoutMs: plan.timeout_ms,
      backoffFirstMs: PAUSE_MS,
      backoffMaxMs: PAUSE_MS,
    });
  return {
    run,
    run_all: (plans: Plan[]) => Promise.all(plans.map((plan) => caught(run(plan)))),
    compute: (file: string) => ctx.run("compute", () => append(file, "run"), { record: false }),
    async promise(name: string, file: string, isTyped: boolean) {
      const open = isTyped ? await ctx.promise(amount) : await ctx.promise();
      (isTyped ? typed : plain).set(name, open);
      return ctx.run(name, () => append(file, open.id));
    },
    wait(name: string, timeoutMs: number) {
      const open = plain.get(name);
      return open ? ctx.wait(open, timeoutMs) : ctx.waitFor(source(name), timeoutMs);
    },
    async wait_first(names: string[], timeoutMs: number) {
      const first = await ctx.waitForFirst(
        Object.fromEntries(names.map((name) => [name, source(name)])),
        timeoutMs,
      );
      return first && [first.name, first.value];
    },
    close(name: string) {
      const open = typed.get(name);
      if (open === undefined) throw new Refused("SCRIPT_INVALID", name);
      return ctx.close(open);
    },
    sleep: (ms: number) => ctx.sleep(ms),
    complete: (name: string, text: string) => ctx.complete(named.at(name), text),
    reject: (name: string, text: string) => ctx.reject(named.at(name), text),
    peek: (name: string) => ctx.peek(named.at(name)),
    reset: (name: string) => ctx.reset(named.at(name)),
  };
}

async function attempt(plan: Plan, idempotencyKey: string): Promise<number> {
  const number = append(plan.file, idempotencyKey);
  while (!existsSync(plan.after)) await pause(PAUSE_MS);
  const outcome = plan.outcomes[number - 1];
  if (outcome === "refuse" || outcome === "refuse_finally") {
    throw new Refused("BUSY", `attempt ${number}`, { final: outcome === "refuse_finally" });
  }
  if (outcome === "throw") throw new Error("the script says so");
  if (outcome === "hang") await new Promise(() => {});
  if (outcome === "unwritable") return "no number" as never;
  if (outcome === "exit") process.kill(process.pid, "SIGKILL");
  return number;
}

/** Appends a line, and returns the number of lines. */
function append(file: string, line: string): number {
  appendFileSync(file, `${line}\n`);
  return readFileSync(file, "utf8").split("\n").length - 1;
}

async function caught(result: Promise<unknown>): Promise<unknown> {
  try {
    return await result;
  } catch (error) {
    if (!(error instanceof CallError)) throw error;
    return {
      code: CODES.indexOf(error.code),
      reason: error.reason,
      message: error.message,
      metadata: error.metadata,
    };
  }
}

/** All types have the methods that scripts use in the form of `HoldingA`. */
function at([type, key]: Receiver) {
  return TYPES[type].at(key);
}

function callOf([type, key, method, steps]: Target) {
  const names = { Run: "run", Read: "read", Transact: "transact", Snapshot: "snapshot" } as const;
  return at([type, key])[names[method]]({ steps });
}

function eventOf(event: number | string): z.infer<typeof Event> {
  return typeof event === "number" ? { kind: "added", amount: event } : { kind: "renamed", name: event };
}
