import { agent, Refused, value } from "afdg";
import { z } from "zod";

const Balance = z.object({ value: z.int() });
const balance = value("balance", z.int()); // `undefined` until the account is opened.

export const Account = agent("transfer.v1.Account", {
  open: { request: z.object({ cents: z.int() }) },
  transfer: { request: z.object({ to: z.string(), cents: z.int() }), response: Balance },
  receive: { request: z.object({ sender: z.string(), cents: z.int() }) },
  get: { response: Balance, readOnly: true },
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
    // One commit has the debit and the send.
    ctx.set(balance, before - cents);
    ctx.send(Account.at(to).receive({ sender: ctx.key, cents }));
    return { value: before - cents };
  },
  async receive(ctx, { sender, cents }) {
    const before = await ctx.get(balance);
    // A refusal would not return the money.
    if (before === undefined) ctx.send(Account.at(sender).receive({ sender: ctx.key, cents }));
    else ctx.set(balance, before + cents);
  },
  get: async (ctx) => ({ value: (await ctx.get(balance)) ?? 0 }),
});
