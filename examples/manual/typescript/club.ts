import { agent, value } from "afdg";
import { z } from "zod";

const Profile = z.object({
  name: z.string(),
});
const profile = value("profile", Profile);
const cents = value("cents", z.int());

export const Member = agent("club.v1.Member", {
  join: { request: z.object({ name: z.string(), cents: z.int() }) },
  get: { response: z.object({ value: z.string() }), readOnly: true },
});

export default Member.implement(
  [profile, cents],
  {
    join(ctx, request) {
      ctx.set(profile, { name: request.name });
      ctx.set(cents, request.cents);
    },
    async get(ctx) {
      const { name } = (await ctx.get(profile)) ?? Profile.parse({ name: "nobody" });
      return { value: `${name} pays ${(await ctx.get(cents)) ?? 0}` };
    },
  },
  { version: 1 },
);
