// The counter of src/lib.rs in TypeScript, for `afdg bench --worker`.

import { agent, Refused, value } from "afdg";
import { z } from "zod";

const Count = z.object({ value: z.int() }).meta({ title: "Count" });
const count = value("value", z.int().default(0));

export const Counter = agent(
  "counter.typescript.v1.Counter",
  {
    add: { request: z.object({ delta: z.int() }), response: Count },
    get: { response: Count, readOnly: true },
  },
  { doc: "A counter that can go up and down." },
);

export default Counter.implement([count], {
  async add(ctx, { delta }) {
    const value = (await ctx.get(count)) + delta;
    if (!Number.isSafeInteger(value)) throw new Refused("COUNT_OVERFLOW", "the count would exceed 53 bits");
    ctx.set(count, value);
    return { value };
  },
  async get(ctx) {
    return { value: await ctx.get(count) };
  },
});
