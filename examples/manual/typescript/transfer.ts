import { agent, Refused, value } from "afdg";
import { z } from "zod";

const Balance = z.object({ value: z.int() });
const balance = value("balance", z.int()); // `undefined` until the account is opened.

export const Account = agent("transfer.v1.Account", {
  open: { request: z.object({ cents: z.int() }) },
  transfer: { request: z.object({ to: z.string(), cents: z.int() }), response: Balance, transaction: true },
  receive: { request: z.object({ cents: z.int() }) },
  get: { response: Balance, readOnly: true },
  getTotal: {
    request: z.object({ others: z.array(z.string()) }),
    response: Balance,
    readOnly: true,
    transaction: true,
  },
});

export default Account.implement([balance], {
  async open(ctx, { cents }) {
    if (cents < 0 || (await ctx.get(balance)) !== undefined) {
      throw new Refused("NOT_OPENED", "the account exists, or the amount is negative", { final: true });
    }
    ctx.set(balance, cents);
  },
  async transfer(ctx, { to, cents }) {
    const before = (await ctx.get(balance)) ?? 0;
    if (cents < 1 || cents > before) {
      throw new Refused("BAD_AMOUNT", `the amount must be from 1 to ${before}`, { final: true });
    }
    ctx.set(balance, before - cents);
    await ctx.call(Account.at(to).receive({ cents }));
    return { value: before - cents };
  },
  async receive(ctx, { cents }) {
    const before = await ctx.get(balance);
    if (before === undefined) throw new Refused("NO_ACCOUNT", "the receiver has no account", { final: true });
    ctx.set(balance, before + cents);
  },
  get: async (ctx) => ({ value: (await ctx.get(balance)) ?? 0 }),
  async getTotal(ctx, { others }) {
    const balances = await Promise.all(others.map((key) => ctx.call(Account.at(key).get())));
    return { value: balances.reduce((sum, other) => sum + other.value, (await ctx.get(balance)) ?? 0) };
  },
});
