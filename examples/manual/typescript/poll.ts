import { agent, Refused, Updates, value } from "afdg";
import { z } from "zod";

const Votes = z.record(z.string(), z.int());
const votes = value("votes", Votes.default({ pizza: 0, sushi: 0, salad: 0 }));

export const Poll = agent("poll.v1.Poll", {
  vote: { request: z.object({ option: z.string() }) },
  watch: { response: z.object({ votes: Votes }), stream: true },
});

export default Poll.implement([votes], {
  async vote(ctx, { option }) {
    const counts = await ctx.get(votes);
    if (!Object.hasOwn(counts, option)) {
      throw new Refused("NO_SUCH_OPTION", "this is not on the menu", { final: true });
    }
    ctx.set(votes, { ...counts, [option]: counts[option] + 1 });
  },
  watch: async (ctx) => Updates.latest({ votes: await ctx.get(votes) }),
});
