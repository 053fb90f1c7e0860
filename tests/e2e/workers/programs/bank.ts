// Customers and accounts. bank.py has the same agents.

import { agent, type Context, GridError, value } from "afdg";
import { z } from "zod";

// These errors of a call have no effect on the payee.
const UNPAID = ["CALL_CYCLE"];

const Amount = z.object({ cents: z.int() });
const Total = z.object({ count: z.int(), cents: z.int() }).meta({ title: "Total" });
const Payee = z.object({ language: z.string(), account: z.string() }).meta({ title: "Payee" });

const total = value("total", Total.default({ count: 0, cents: 0 }));
const balance = value("balance", z.int().default(0));

const Customer = agent("typescript.v1.Customer", {
  buy: { request: Amount, response: Total },
  getCaller: { response: z.object({ value: z.string() }), readOnly: true },
});

const PythonAccount = agent("python.v1.Account", { deposit: { request: Amount } });

const Account = agent("typescript.v1.Account", {
  deposit: { request: Amount },
  transfer: {
    doc: "Pays each payee the amount that an outside service quotes.",
    request: z.object({ payees: z.array(Payee), quotesUrl: z.string() }),
    response: z.object({ paid: z.array(z.int()) }),
  },
});

export const customer = Customer.implement([total], {
  async buy(ctx, { cents }) {
    const before = await ctx.get(total);
    const after = { count: before.count + 1, cents: before.cents + cents };
    ctx.set(total, after);
    return after;
  },
  async getCaller(ctx) {
    return { value: ctx.caller ?? "" };
  },
});

export const account = Account.implement([balance], {
  async deposit(ctx, { cents }) {
    ctx.set(balance, (await ctx.get(balance)) + cents);
  },
  async transfer(ctx, { payees, quotesUrl }) {
    const paid = await Promise.all(payees.map((payee, index) => pay(ctx, payee, quotesUrl, index)));
    ctx.set(balance, (await ctx.get(balance)) - paid.reduce((sum, cents) => sum + cents, 0));
    return { paid };
  },
});

async function pay(ctx: Context, payee: z.infer<typeof Payee>, url: string, index: number): Promise<number> {
  async function quote(idempotencyKey: string): Promise<number> {
    const response = await fetch(`${url}/${index}`, { headers: { "idempotency-key": idempotencyKey } });
    return Number(await response.text());
  }

  // The tasks then need different numbers of rounds, and the node may have prefetched this value.
  if (index % 2 === 0) await ctx.get(balance);
  const cents = await ctx.run(`quote-${index}`, quote, { attempts: 3 });
  const type = payee.language === "python" ? PythonAccount : Account;
  try {
    await ctx.call(type.at(payee.account).deposit({ cents }));
  } catch (error) {
    if (error instanceof GridError && UNPAID.includes(error.reason)) return 0;
    throw error;
  }
  return cents;
}
