import { agent, list } from "afdg";
import { z } from "zod";

const DAY_MS = 86_400_000;
const items = list("items", z.string());

export const Basket = agent("basket.v1.Basket", {
  add: { request: z.object({ item: z.string() }), response: z.object({ value: z.int() }) },
});

export default Basket.implement(
  [items],
  {
    async add(ctx, { item }) {
      ctx.push(items, item);
      return { value: await ctx.length(items) };
    },
  },
  { expireAfterMs: 30 * DAY_MS },
);
