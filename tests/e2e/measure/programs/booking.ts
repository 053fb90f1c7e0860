// The workflows that measure/workflows.py runs on AFDG. restate.mjs has the same booking.

import { setTimeout } from "node:timers/promises";
import { type Action, agent, output, signal } from "afdg";
import { z } from "zod";

const DAY_MS = 86_400_000;
const Text = z.object({ value: z.string() });
const Count = z.object({ count: z.int() });
const approval = signal("approval", z.string());
const ticks = output("ticks", z.number());

export default agent("bench.v1.Booking", {
  run: { response: Text },
  approve: { request: Text },
  loop: { request: Count, response: Count },
  tick: { request: Count },
  watch: { response: z.object({ atMs: z.number() }), stream: true },
}).implement(
  [approval, ticks],
  {
    async run(ctx) {
      const seat = await ctx.run("reserve", () => "seat");
      const paid = await ctx.run("charge", () => "paid");
      const name = await ctx.waitFor(approval, DAY_MS);
      return { value: await ctx.run("confirm", () => `${seat} ${paid} ${name}`) };
    },
    approve: (ctx, { value }) => ctx.signal(approval, value),
    async loop(ctx, { count }) {
      let sum = 0;
      for (let step = 0; step < count; step++) sum += await ctx.run(String(step), () => 1);
      return { count: sum };
    },
    async tick(ctx, { count }) {
      const tick: Action<void> = async (_, { emit }) => {
        for (let left = count; left > 0; left--) {
          await setTimeout(20);
          emit(ticks, Date.now());
        }
      };
      await ctx.run("tick", tick);
    },
    watch: (ctx) => ctx.follow(ticks, ({ value }) => ({ atMs: value })),
  },
  { releaseWhileWaiting: true },
);
