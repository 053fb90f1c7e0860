// An agent whose code changes while it runs. greeter.py has the same agent.

import { agent, value } from "afdg";
import { z } from "zod";
import { GREETING } from "./greeting.js";

const greeted = value("count", z.int().default(0));

const Greeter = agent("typescript.v1.Greeter", {
  greet: { request: z.object({}), response: z.object({ text: z.string(), count: z.int() }) },
});

export default Greeter.implement([greeted], {
  async greet(ctx, _) {
    const count = (await ctx.get(greeted)) + 1;
    ctx.set(greeted, count);
    return { text: `${GREETING}, ${ctx.key}`, count };
  },
});
