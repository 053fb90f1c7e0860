import { agent, Refused, value } from "afdg";
import { z } from "zod";

const left = value("left", z.int().default(0));

export const Loan = agent("loan.v1.Loan", {
  start: { request: z.object({ instalments: z.int(), cron: z.string() }) },
  pay: {},
  get: { response: z.object({ value: z.int() }), readOnly: true },
});

export default Loan.implement([left], {
  start(ctx, { instalments, cron }) {
    if (instalments < 1) {
      throw new Refused("NO_INSTALMENTS", "a loan has at least one instalment", { final: true });
    }
    ctx.set(left, instalments);
    ctx.schedule("pay", Loan.at(ctx.key).pay(), { cron, zone: "Europe/Berlin", missed: "all" });
  },
  async pay(ctx) {
    const count = Math.max((await ctx.get(left)) - 1, 0);
    ctx.set(left, count);
    if (count === 0) ctx.cancelSchedule("pay");
  },
  get: async (ctx) => ({ value: await ctx.get(left) }),
});
