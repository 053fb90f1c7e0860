// An agent that misbehaves on request, and a counter that shares its worker. See also rogue.py.

import { AsyncLocalStorage } from "node:async_hooks";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, writeFileSync } from "node:fs";
import { setTimeout as delay } from "node:timers/promises";
import { agent, Refused, value } from "afdg";
import { z } from "zod";

const MIB = 1 << 20;
const ROUNDS = 64;
const SURROGATE = "half \ud83d of ü";
const tenant = new AsyncLocalStorage<string>();
const kept: unknown[] = [];

const count = value("count", z.int().default(0));
const Integer = z.object({ value: z.int() });

const Counter = agent("typescript.v1.Counter", { add: { response: Integer } });

const Rogue = agent("typescript.v1.Rogue", {
  do: {
    doc: "Runs a function of `ACTS` in the handler, in each of its rounds, or in an action.",
    request: z.object({ act: z.string(), place: z.string(), argument: z.string() }),
    response: z.object({ value: z.string() }),
  },
  double: { request: z.object({ number: z.int() }), response: Integer },
  waitOutside: {},
  timeOut: {},
});

export const counter = Counter.implement([count], {
  async add(ctx) {
    const value = (await ctx.get(count)) + 1;
    ctx.set(count, value);
    return { value };
  },
});

export const rogue = Rogue.implement(
  [],
  {
    async do(ctx, { act, place, argument }) {
      const perform = async () => (ACTS[act] ?? checkStock)(argument);
      for (let round = 1; place === "rounds" && round < ROUNDS; round++) {
        await perform();
        await ctx.entities();
      }
      if (place !== "action") return { value: await perform() };
      return { value: await tenant.run(ctx.key, () => ctx.run("act", perform)) };
    },
    async double(_, { number }) {
      return { value: 2 * number };
    },
    async waitOutside() {
      await delay(50);
    },
    async timeOut(ctx) {
      await ctx.run("sleep", (_, { signal }) => delay(3_600_000, "woken", { signal }), { timeoutMs: 50 });
    },
  },
  { sendAttemptsMax: 1 },
);

const ACTS: Record<string, (argument: string) => string | Promise<string>> = {
  "exit-process": () => process.exit(7),
  crash: () => String(process.kill(process.pid, "SIGSEGV")),
  loop,
  "block-ms"(count) {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, Number(count));
    return "done";
  },
  "take-mib"(count) {
    for (let taken = 0; taken < Number(count); taken++) kept.push(Buffer.alloc(MIB, "x"));
    return String(process.pid);
  },
  "start-child": () => String(spawn("sleep", ["3600"]).pid),
  "loop-once"(marker) {
    if (existsSync(marker)) return "repeated";
    writeFileSync(marker, "");
    return loop();
  },
  "fork-and-exit"() {
    spawn("sleep", ["3600"], { stdio: "inherit" });
    return process.exit(7);
  },
  throw: (text) => checkStock(text),
  "throw-unprintable"() {
    throw Object.create(null);
  },
  "throw-nothing": () => Promise.reject(),
  "throw-cycle"() {
    const first = new Error("first");
    first.cause = new Error("second", { cause: first });
    throw first;
  },
  "throw-mib": (count) => checkStock(`long ${"ü".repeat((Number(count) * MIB) / 2)}`),
  "throw-surrogate": () => checkStock(SURROGATE),
  "reject-unhandled"() {
    void Promise.reject(new Error("nobody waits"));
    return new Promise(() => {});
  },
  "refuse-surrogate"() {
    throw new Refused("HALF", SURROGATE, { metadata: { text: SURROGATE } });
  },
  "return-surrogate": () => SURROGATE,
  "return-mib": (count) => "x".repeat(Number(count) * MIB),
  recurse,
  flood() {
    for (const print of [console.log, console.error]) print(`${"x".repeat(1_023)}\n`.repeat(256));
    return "printed";
  },
  tenant: () => tenant.getStore() ?? "nobody",
  "read-input": () => `${execFileSync("cat", { stdio: ["inherit", "pipe", "inherit"] }).length} bytes`,
  async "interrupt-child"() {
    const child = spawn("sleep", ["20"]);
    child.kill("SIGINT");
    const [, signal] = await once(child, "exit");
    return String(signal);
  },
  download: async (url) => (await fetch(url)).text(),
};

function loop(): never {
  for (;;) {}
}

function checkStock(text: string): never {
  throw new RangeError(text);
}

function recurse(text: string): string {
  return recurse(text) + text;
}
