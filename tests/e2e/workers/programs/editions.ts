// An app whose answers show which edition of its code has given them. The tests of deployments edit it.

import { agent, namedPromise, value } from "afdg";
import { z } from "zod";

const EDITION = 1;
const DAY_MS = 86_400_000;
// Only nodes have this secret, so the check of `afdg deploy` itself passes.
if (process.env.ON_NODE) {
  // While it loads.
}

const Count = z.object({ value: z.int() });
const total = value("total", z.int().default(0));
const paid = namedPromise("paid", z.string());

const Cart = agent("shop.v1.Cart", {
  add: { response: Count },
  get: { response: Count, readOnly: true },
  checkOut: { doc: "Returns the edition that finishes it.", response: Count },
  pay: {},
  variable: { request: z.object({ name: z.string() }), response: z.object({ value: z.string() }) },
});

export default Cart.implement(
  [total, paid],
  {
    async add(ctx) {
      ctx.set(total, (await ctx.get(total)) + 1);
      return { value: EDITION };
    },
    async get(ctx) {
      return { value: await ctx.get(total) };
    },
    async checkOut(ctx) {
      await ctx.waitFor(paid, DAY_MS);
      return { value: EDITION };
    },
    async pay(ctx) {
      await ctx.complete(paid, "paid");
    },
    async variable(_, { name }) {
      process.stdout.write(`printed ${name}\n`);
      console.warn(`logged ${name}`);
      return { value: process.env[name] ?? "unset" };
    },
  },
  { releaseWhileWaiting: true },
);
