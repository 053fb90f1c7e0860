import { agent, Refused, value } from "afdg";
import { z } from "zod";

const Amount = z.object({ cents: z.int() });
export const balance = value("balance", z.int().default(0));

export const Wallet = agent("bank.v1.Wallet", {
  add: { request: Amount, response: Amount },
  give: { request: Amount.extend({ to: z.array(z.string()) }), response: Amount },
});

export default Wallet.implement([balance], {
  async add(ctx, request) {
    const cents = (await ctx.get(balance)) + request.cents;
    if (cents < 0) throw new Refused("SHORT", "not enough money");
    ctx.set(balance, cents);
    return { cents };
  },
  async give(ctx, { to, cents }) {
    if (cents <= 0) throw new Refused("NOT_POSITIVE", "a gift is at least one cent");
    const left = await this.add(ctx, { cents: -cents * to.length });
    for (const key of to) ctx.send(Wallet.at(key).add({ cents })); // Committed together with the debit.
    await ctx.run("notify", async (idempotencyKey) => console.log(idempotencyKey)); // Any I/O.
    return left;
  },
});
