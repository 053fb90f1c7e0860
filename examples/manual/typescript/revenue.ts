import { agent, value } from "afdg";
import { z } from "zod";

const Sale = z.object({ product: z.string(), cents: z.int() }).meta({ title: "Sale" });
const revenue = value("revenue", z.int().default(0));

export const Product = agent("revenue.v1.Product", {
  onSale: { request: Sale, subscribe: { topic: "sales", format: "json", key: "product" } },
  get: { response: z.object({ value: z.int() }), readOnly: true },
});

export default Product.implement(
  [revenue],
  {
    async onSale(ctx, sale) {
      ctx.set(revenue, (await ctx.get(revenue)) + sale.cents);
    },
    get: async (ctx) => ({ value: await ctx.get(revenue) }),
  },
  { topics: [{ name: "sales", retain: "forever" }] },
);
