// The workflows that wait in the fixtures of earlier formats. workflows.py has the same.
// Their steps are stored there, and must not change.

import { randomUUID } from "node:crypto";
import { appendFileSync } from "node:fs";
import { agent, type Context, list, namedPromise, Refused } from "afdg";
import { z } from "zod";

const LONG_MS = 86_400_000;
const SHORT_MS = 300;
const gate = (stage: number) => namedPromise(`gate-${stage}`, z.string());
const stages = list("stages", z.int());

const Order = agent("typescript.v1.Order", {
  run: { request: z.object({ log: z.string() }), response: z.object({ value: z.string() }) },
  open: { request: z.object({ stage: z.int() }) },
  count: { response: z.object({ value: z.int() }) },
});

export const order = Order.implement(
  [stages],
  {
    /** Returns the results of its actions, which also append them to the file `log`. */
    async run(ctx, { log }) {
      const note = (id: string = randomUUID()) => {
        appendFileSync(log, `${id}\n`);
        return { id };
      };
      const decline = () => {
        throw new Refused("DECLINED", note().id);
      };
      const act = async (name: string, text?: string) => (await ctx.run(name, () => note(text))).id;

      const results: string[] = [];
      for (const stage of [0, 1, 2]) {
        const own = String(ctx.random());
        ctx.push(stages, stage);
        const helper = ctx.call(Order.at(`${ctx.key}-helper`).count());
        const [first] = await Promise.all([act(`a${stage}`), act(`b${stage}`, own), helper]);
        await ctx.run(`c${stage}`, decline).catch((error) => results.push(first, own, error.message));
        await Promise.all([ctx.sleep(20), ctx.sleep(10)]);
        const [, last] = await Promise.all([ctx.waitFor(gate(stage), LONG_MS), act(`d${stage}`)]);
        results.push(last);
      }
      return { value: [...results, await ctx.length(stages)].join(" ") };
    },
    open: async (ctx, { stage }) => void (await ctx.complete(gate(stage), "open")),
    count: async (ctx) => ({ value: await ctx.length(stages) }),
  },
  { releaseWhileWaiting: true },
);

const texts = list("texts", z.string());
const text = z.object({ value: z.string() });
const Tally = agent("typescript.v1.Tally", {
  add: { request: z.object({ text: z.string() }) },
  read: { response: text },
});

export const tally = Tally.implement([texts], {
  add: (ctx, request) => void ctx.push(texts, request.text),
  read: async (ctx) => ({ value: (await ctx.range(texts)).join(", ") }),
});

/** Runs three groups of parallel timers. Returns the order of each, and adds it to a tally. */
async function run(ctx: Context, { milliseconds }: { milliseconds: number }) {
  const orders: string[] = [];
  for (const longestMs of [3 * SHORT_MS, milliseconds, 3 * SHORT_MS]) {
    const ended: number[] = [];
    const sleep = (name: number, ms: number) => ctx.sleep(ms).then(() => ended.push(name));
    await Promise.all([sleep(3, longestMs), sleep(2, 2 * SHORT_MS), sleep(1, SHORT_MS)]);
    orders.push(ended.join(" "));
    await ctx.call(Tally.at(ctx.key).add({ text: ended.join(" ") }));
  }
  return { value: orders.join(", ") };
}

const timers = { run: { request: z.object({ milliseconds: z.int() }), response: text } };
const Releasing = agent("typescript.v1.Releasing", timers);
const Holding = agent("typescript.v1.Holding", timers);

export const releasing = Releasing.implement([], { run }, { releaseWhileWaiting: true });
export const holding = Holding.implement([], { run });
