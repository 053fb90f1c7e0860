// The agent type `{{package}}.Cart`. The grid hosts every implementation that this file exports.

import { agent, list, Refused } from "afdg";
import { z } from "zod";

const ITEMS_MAX = 100;
const DAY_MS = 24 * 60 * 60 * 1000;

// Give new fields a default, so that stored items stay readable.
const Item = z.object({ product: z.string(), units: z.int() }).meta({ title: "Item" });
const Contents = z.object({ items: z.array(Item) }).meta({ title: "Contents" });
const items = list("items", Item);

export const Cart = agent(
  "{{package}}.Cart",
  {
    add: {
      doc: "Adds an item. The cart is cleared a day after the last addition.",
      request: z.object({ product: z.string(), units: z.int() }),
      response: Contents,
    },
    clear: { doc: "Removes all items.", response: Contents },
    get: { doc: "Returns all items.", response: Contents, readOnly: true },
  },
  { doc: "A shopping cart. Each customer has one." },
);

export default Cart.implement([items], {
  async add(ctx, { product, units }) {
    // Without `final`, a refused send is retried, and might add its item much later.
    if (units < 1) throw new Refused("NO_UNITS", "add at least one unit", { final: true });
    if ((await ctx.length(items)) >= ITEMS_MAX) {
      throw new Refused("CART_FULL", "the cart is full", { final: true });
    }
    ctx.push(items, { product, units });
    // Replaces the send of the previous addition, which has the same name.
    ctx.sendNamed("expire", Cart.at(ctx.key).clear(), { delayMs: DAY_MS });
    return { items: await ctx.range(items) };
  },

  async clear(ctx) {
    ctx.cancelSend("expire");
    ctx.clear(items);
    return { items: [] };
  },

  async get(ctx) {
    return { items: await ctx.range(items) };
  },
});
