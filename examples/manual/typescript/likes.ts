import { agent, value } from "afdg";
import { z } from "zod";

const PARTS = 8;
const Count = z.object({ value: z.int() });
const count = value("count", z.int().default(0));

export const Counter = agent("likes.v1.Counter", { add: {}, get: { response: Count, readOnly: true } });
export const Post = agent("likes.v1.Post", { get: { response: Count, readOnly: true } });

export const counter = Counter.implement([count], {
  add: async (ctx) => ctx.set(count, (await ctx.get(count)) + 1),
  get: async (ctx) => ({ value: await ctx.get(count) }),
});

export const post = Post.implement([], {
  async get(ctx) {
    const parts = Array.from({ length: PARTS }, (_, number) => Counter.at(`${ctx.key}/${number}`));
    const counts = await Promise.all(parts.map((part) => ctx.call(part.get())));
    return { value: counts.reduce((sum, { value }) => sum + value, 0) };
  },
});
