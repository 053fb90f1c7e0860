// Ordinary code with zod. billing.py has the same API.

import { appendFileSync, writeFileSync } from "node:fs";
import { agent, list, Refused, value } from "afdg";
import { z } from "zod";

const Text = z.object({ value: z.string() });
const Profile = z.object({ name: z.string(), roles: z.array(z.string()), phone: z.string().nullable() });
const Order = z
  .object({
    payment: z.discriminatedUnion("type", [
      z.object({ type: z.literal("card"), number: z.string() }),
      z.object({ type: z.literal("sepa"), iban: z.string() }),
    ]),
    tags: z.array(z.string()).nullable().default(null),
    groups: z.record(z.string(), z.array(z.number())).default({}),
    rows: z.array(z.array(z.string())).default([]),
    codes: z.array(z.string()).default([]),
  })
  .meta({ title: "Order", description: "An order with everything." });
const Debt = z.object({ owed: z.string(), due: z.iso.datetime({ offset: true }) });

const profile = value("profile", Profile.default({ name: "", roles: [], phone: null }));
const debt = value("debt", Debt);
const notes = list("notes", z.string());

export const Billing = agent("typescript.v1.Billing", {
  pay: { request: z.object({ file: z.string() }), response: Text },
  withdraw: {
    request: z.object({ cents: z.int().positive(), lines: z.array(z.object({ count: z.int().gt(0) })) }),
  },
  book: {
    doc: "Books some seats.",
    request: z.object({
      seats: z.int(),
      name: z.string(),
      at: z.date(),
      plan: z.enum(["free", "paid"]).default("free"),
    }),
  },
  update: { request: z.object({ change: Profile.partial() }), response: Profile },
  owe: { request: z.object({ owed: z.string(), due: z.string() }) },
  order: {
    request: z.object({ order: Order, password: z.string().transform((text) => ({ reveal: () => text })) }),
    response: Order,
  },
  note: { request: z.object({ text: z.string() }) },
  forget: {},
  getNotes: { response: z.object({ value: z.array(z.string()) }), readOnly: true },
  watch: { response: Text, stream: true },
  inspect: { response: Text },
});

let worker: number | undefined;

function charge(file: string, cents: number) {
  appendFileSync(file, "charged\n");
  return { cents, at: new Date("2031-05-06") };
}

export default Billing.implement(
  [profile, debt, notes],
  {
    async pay(ctx, { file }) {
      for (let attempt = 0; attempt < 4; attempt++) {
        const receipt = await ctx.run(`charge-${attempt}`, () => charge(file, 990)).catch(() => undefined);
        if (!receipt) continue;
        await ctx.sleep(-1);
        ctx.send(Billing.at(ctx.key).note({ text: "paid" }), { delayMs: -1 });
        return { value: `${receipt.cents} in ${receipt.at.getUTCFullYear()}` };
      }
      return { value: "declined" };
    },
    withdraw: (ctx) => ctx.push(notes, "withdrawn"),
    book: (ctx, { seats, plan }) => ctx.push(notes, `${seats} ${plan}`),
    async update(ctx, { change }) {
      const changed = { ...(await ctx.get(profile)), ...change };
      ctx.set(profile, changed);
      return changed;
    },
    owe: (ctx, request) => ctx.set(debt, request),
    order(ctx, { order, password }) {
      ctx.push(notes, password.reveal());
      return order;
    },
    note(ctx, { text }) {
      if (!text) throw new Refused("EMPTY", "a note needs a text");
      ctx.push(notes, text);
    },
    forget() {
      Billing.at("other").note({ text: "forgotten" });
    },
    getNotes: async (ctx) => ({ value: await ctx.range(notes) }),
    watch: (ctx) => ctx.follow(notes, (value) => ({ value })),
    inspect: async (ctx) => ({
      value: await ctx.run("look", (_, { traceparent }) => `${worker} ${traceparent}`),
    }),
  },
  {
    indexes: ["debt.owed", "debt.due"],
    async onStart() {
      worker = await Promise.resolve(process.pid);
    },
    onStop: () => writeFileSync(`stopped-${process.pid}`, ""),
  },
);
