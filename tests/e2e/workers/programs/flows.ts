// Workflows whose waits, actions and calls overlap. flows.py and tests/conformance/flows.rs have the same.

import { agent, type Context, list, namedPromise, promise, Refused, signal } from "afdg";
import { z } from "zod";

const LONG_MS = 600_000;
/** Selects the code of the workflow `changing`: old, broken or patched. */
const CODE = process.env.FLOWS_CODE;

const notes = list("notes", z.string());
const answer = promise("answer", z.string());
const ready = namedPromise("ready", z.int());
const numbers = signal("numbers", z.int());

const methods = {
  run: {
    request: z.object({ flow: z.string(), text: z.string().default(""), number: z.int().default(0) }),
    response: z.object({ value: z.string() }),
  },
};
const Releasing = agent("typescript.v1.Releasing", methods);
const Holding = agent("typescript.v1.Holding", methods);

/** Asks the provider in an action, and returns that action's name. */
async function ask(ctx: Context, url: string, name: string, options = {}): Promise<string> {
  const request = async (key: string, { signal }: { signal: AbortSignal }) => {
    const { ok, status } = await fetch(`${url}/${name}?${key}`, { signal });
    if (!ok) throw new Error(`status ${status}`);
  };
  await ctx.run(name, request, options);
  return name;
}

async function helper(ctx: Context, flow: string, text: string): Promise<string> {
  return (await ctx.call(Holding.at(`${ctx.key}-${flow}`).run({ flow, text }))).value;
}

async function race(ctx: Context, work: Promise<string>, ms: number): Promise<string[]> {
  return [await Promise.race([work, ctx.sleep(ms).then(() => "timer")])];
}

async function sleeps(ctx: Context, ms: number): Promise<number[]> {
  const ended: number[] = [];
  await Promise.all([3, 2, 1].map((factor) => ctx.sleep(factor * ms).then(() => ended.push(factor))));
  return ended;
}

async function count(ctx: Context, url: string, rounds: number, polls: boolean): Promise<number[]> {
  let total = 0;
  for (let round = 0; round < rounds; round++) {
    total += await ctx.run(String(round), () => round);
    if (polls) await ctx.sleep(0);
    if (url && round % 100 === 99) await ask(ctx, url, `round-${round + 1}`);
  }
  return [total];
}

const flows: Record<string, (ctx: Context, text: string, number: number) => unknown> = {
  note: (ctx, text) => ctx.push(notes, text),
  notes: (ctx) => ctx.range(notes),
  ask: async (ctx, url) => [await ask(ctx, url, "call")],
  refuse() {
    throw new Refused("NO", "no");
  },
  complete: async (ctx, _, number) => void (await ctx.complete(ready, number)),
  send: (ctx, _, number) => ctx.signal(numbers, number),
  sleeps: (ctx, _, ms) => sleeps(ctx, ms),
  "sleeps-and-action": async (ctx, url, ms) =>
    (await Promise.all([sleeps(ctx, ms), ask(ctx, url, "action")])).flat(),
  first: (ctx, _, ms) =>
    race(
      ctx,
      ctx.sleep(LONG_MS).then(() => "long"),
      ms,
    ),
  "action-or-timer": (ctx, url, ms) => race(ctx, ask(ctx, url, "action"), ms),
  "call-or-timer": (ctx, url, ms) => race(ctx, helper(ctx, "ask", url), ms),
  async slots(ctx, url) {
    const [waiting, ended] = [[..."abcd"], [] as string[]];
    const slot = async () => {
      for (let name = waiting.shift(); name; name = waiting.shift()) ended.push(await ask(ctx, url, name));
    };
    await Promise.all([slot(), slot()]);
    return ended;
  },
  async order(ctx, url) {
    const open = await ctx.promise(answer);
    const work = [
      ask(ctx, url, "a"),
      ask(ctx, url, "b"),
      helper(ctx, "ask", url),
      ctx.waitFor(open, LONG_MS),
    ];
    const left = new Map(work.map((one, index) => [index, one.then((name) => ({ index, name: `${name}` }))]));
    const names: string[] = [];
    while (left.size > 0) {
      const { index, name } = await Promise.race(left.values());
      left.delete(index);
      names.push(name);
      await helper(ctx, "note", name);
    }
    await ctx.sleep(0);
    return names;
  },
  async undo(ctx, url) {
    const done: string[] = [];
    const book = async () => done.push(await helper(ctx, "ask", url));
    const fail = () => helper(ctx, "refuse", "").finally(() => helper(ctx, "note", "refused"));
    await Promise.all([book(), fail()]).catch(() => done.push("undone"));
    return done;
  },
  async forget(ctx, url) {
    let isDone = "False";
    void ask(ctx, url, "forgotten").then(() => {
      isDone = "True";
    });
    await helper(ctx, "note", "awaited");
    return [isDone];
  },
  async wait(ctx) {
    const value = await ctx.waitFor(ready, LONG_MS);
    ctx.reset(ready);
    return [value];
  },
  async receive(ctx, _, times) {
    const values = [];
    while (values.length < times) values.push(await ctx.waitFor(numbers, LONG_MS));
    return values;
  },
  async "race-signals"(ctx) {
    const early = ctx.waitFor(numbers, LONG_MS);
    await Promise.race([early, ctx.sleep(0)]);
    await Promise.race([ctx.waitFor(numbers, LONG_MS), ctx.sleep(0)]);
    await Promise.race([ctx.waitForFirst({ numbers }, LONG_MS), "at once"]);
    await helper(ctx, "note", "lost");
    return [await ctx.waitFor(numbers, LONG_MS), await Promise.race([early, ctx.sleep(LONG_MS)])];
  },
  loop: (ctx, url, rounds) => count(ctx, url, rounds, false),
  poll: (ctx, url, rounds) => count(ctx, url, rounds, true),
  async "too-many"(ctx, url, length) {
    await ask(ctx, url, "first");
    const all = await Promise.all(Array.from({ length }, (_, round) => ctx.run(String(round), () => round)));
    return [all.reduce((sum, round) => sum + round)];
  },
  async book(ctx, url, ms) {
    const open = await ctx.promise(answer);
    await ask(ctx, url, "flaky", { attempts: 1_000, backoffFirstMs: 50, backoffMaxMs: 200 });
    const value = await ctx.waitFor(open, ms);
    if (value === undefined) throw new Refused("EXPIRED", "no answer");
    return [value];
  },
  async changing(ctx) {
    const isNew = CODE === "broken" || (CODE === "patched" && (await ctx.patched("count-notes")));
    if (isNew) await ctx.length(notes);
    await ctx.waitFor(ready, LONG_MS);
    return [isNew ? "new" : "old"];
  },
};

async function run(ctx: Context, { flow, text, number }: { flow: string; text: string; number: number }) {
  const names = (await flows[flow]?.(ctx, text, number)) as unknown[] | undefined;
  return { value: names?.join(" ") ?? "" };
}

export const releasing = Releasing.implement(
  [notes, answer, ready, numbers],
  { run },
  { releaseWhileWaiting: true },
);
export const holding = Holding.implement([notes, answer, ready, numbers], { run });
