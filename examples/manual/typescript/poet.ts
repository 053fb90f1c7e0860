import { type Action, agent, output } from "afdg";
import { z } from "zod";

const tokens = output("tokens", z.string());

async function* askModel(topic: string) {
  yield* ["Ode", "to", topic]; // In place of a request to a model.
}

export const Poet = agent("poet.v1.Poet", {
  write: { request: z.object({ topic: z.string() }), response: z.object({ value: z.string() }) },
  watch: { response: z.object({ text: z.string(), isFirst: z.boolean() }), stream: true },
});

export default Poet.implement([tokens], {
  async write(ctx, { topic }) {
    const compose: Action<string> = async (_key, { emit }) => {
      const words = [];
      for await (const word of askModel(topic)) {
        emit(tokens, word);
        words.push(word);
      }
      return words.join(" ");
    };
    return { value: await ctx.run("compose", compose, { attempts: 3 }) };
  },
  watch: (ctx) => ctx.follow(tokens, (chunk) => ({ text: chunk.value, isFirst: chunk.isFirst })),
});
