import { agent, type Context, value } from "afdg";
import { z } from "zod";

const Profile = z.object({
  name: z.string(),
  language: z.string().default("en"),
});
const profile = value("profile", Profile);
const cents = value("cents", z.int());
const Fee = z.object({ cents: z.int(), currency: z.string() });
const fee = value("fee", Fee);

async function readFee(ctx: Context): Promise<z.infer<typeof Fee>> {
  const old = await ctx.get(cents);
  if (old !== undefined) return { cents: old, currency: "EUR" };
  return (await ctx.get(fee)) ?? { cents: 0, currency: "EUR" };
}

function writeFee(ctx: Context, content: z.infer<typeof Fee>): void {
  ctx.set(fee, content);
  ctx.clear(cents);
}

export const Member = agent("club.v1.Member", {
  join: { request: z.object({ name: z.string(), cents: z.int() }) },
  get: { response: z.object({ value: z.string() }), readOnly: true },
  migrate: {},
});

export default Member.implement(
  [profile, cents, fee],
  {
    join(ctx, request) {
      ctx.set(profile, { name: request.name });
      writeFee(ctx, { cents: request.cents, currency: "EUR" });
    },
    async get(ctx) {
      const { name, language } = (await ctx.get(profile)) ?? Profile.parse({ name: "nobody" });
      const due = await readFee(ctx);
      return { value: `${name} (${language}) pays ${due.cents} ${due.currency}` };
    },
    migrate: async (ctx) => writeFee(ctx, await readFee(ctx)),
  },
  { version: 2 },
);
