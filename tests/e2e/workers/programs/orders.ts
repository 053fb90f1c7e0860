// A workflow that uses only what the release 141487df has. orders.py has the same.

import { randomUUID } from "node:crypto";
import { appendFileSync } from "node:fs";
import { agent, list, namedPromise, Refused } from "afdg";
import { z } from "zod";

const LONG_MS = 600_000;
const gate = (stage: number) => namedPromise(`gate-${stage}`, z.string());
const stages = list("stages", z.int());

const Order = agent("typescript.v1.Order", {
  run: { request: z.object({ log: z.string() }), response: z.object({ value: z.string() }) },
  open: { request: z.object({ stage: z.int() }) },
  count: { response: z.object({ value: z.int() }) },
});

export default Order.implement(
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
