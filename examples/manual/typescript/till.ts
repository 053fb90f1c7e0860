import { agent, value } from "afdg";
import { z } from "zod";

const cash = value("cash", z.int().default(0));

export const Till = agent("till.v1.Till", {
  sell: { request: z.object({ product: z.string(), cents: z.int() }) },
});

export default Till.implement(
  [cash],
  {
    async sell(ctx, { product, cents }) {
      ctx.set(cash, (await ctx.get(cash)) + cents);
      ctx.publishJson("sales", { cents, product });
    },
  },
  { topics: [{ name: "sales", retain: "30d" }] },
);
