import { agent, signal } from "afdg";
import { z } from "zod";

const DAY_MS = 86_400_000;
const approvals = signal("approvals", z.string());
const fetchScore = async () => 7; // In place of a request to a service.

export const Review = agent("review.v1.Review", {
  run: { response: z.object({ value: z.string() }) },
  approve: { request: z.object({ name: z.string() }) },
});

export default Review.implement(
  [approvals],
  {
    async run(ctx) {
      const score = ctx.run("score", fetchScore).catch(() => undefined);
      const known = await Promise.race([score, ctx.sleep(30_000)]);

      const names = [];
      while (names.length < 2) names.push((await ctx.waitFor(approvals, DAY_MS)) ?? "nobody");
      return { value: `score ${known ?? "unknown"}, approved by ${names.join(" and ")}` };
    },
    approve: (ctx, { name }) => ctx.signal(approvals, name),
  },
  { releaseWhileWaiting: true },
);
