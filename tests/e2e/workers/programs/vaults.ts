// Accounts whose transfers are transactions. vaults.py has the same agents.

import { agent, type Context, Refused, value } from "afdg";
import { z } from "zod";

const Place = z.object({ language: z.string(), account: z.string() }).meta({ title: "Place" });
const Balance = z.object({ value: z.int() });
const balance = value("balance", z.int().default(0));

const shared = {
  add: { request: z.object({ cents: z.int() }) },
  get: { response: Balance, readOnly: true },
} as const;

const PythonVault = agent("python.v1.Vault", shared);

const Vault = agent("typescript.v1.Vault", {
  ...shared,
  pay: { request: z.object({ payees: z.array(Place), cents: z.int() }), transaction: true },
  getTotal: {
    request: z.object({ others: z.array(Place) }),
    response: Balance,
    readOnly: true,
    transaction: true,
  },
});

export const vault = Vault.implement([balance], {
  add: (ctx, { cents }) => add(ctx, cents),
  get: async (ctx) => ({ value: await ctx.get(balance) }),
  // Pays first, so that a refusal has calls to undo.
  async pay(ctx, { payees, cents }) {
    for (const payee of payees) await ctx.call(at(payee).add({ cents }));
    await add(ctx, -cents * payees.length);
  },
  async getTotal(ctx, { others }) {
    const balances = await Promise.all(others.map((other) => ctx.call(at(other).get())));
    return { value: balances.reduce((sum, other) => sum + other.value, await ctx.get(balance)) };
  },
});

async function add(ctx: Context, cents: number): Promise<void> {
  const after = (await ctx.get(balance)) + cents;
  if (after < 0) throw new Refused("SHORT", "the balance is too low");
  ctx.set(balance, after);
}

function at({ language, account }: z.infer<typeof Place>) {
  return (language === "python" ? PythonVault : Vault).at(account);
}
