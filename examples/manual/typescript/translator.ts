import { agent } from "afdg";
import { z } from "zod";

const askModel = async (text: string) => text.toUpperCase(); // In place of a request to the provider.

export const Translator = agent("translator.v1.Translator", {
  translate: {
    request: z.object({ customer: z.string(), text: z.string() }),
    response: z.object({ value: z.string() }),
  },
});

export default Translator.implement([], {
  async translate(ctx, { customer, text }) {
    return { value: await ctx.run("ask", () => askModel(text), { limit: `model/${customer}`, attempts: 3 }) };
  },
});
