import { agent, Refused, value } from "afdg";
import { z } from "zod";

const holder = value("holder", z.string());
const titles = value("titles", z.array(z.string()).default([]));

export const Book = agent("library.v1.Book", {
  lend: { request: z.object({ member: z.string() }) },
  release: {},
  getHolder: { response: z.object({ value: z.string() }), readOnly: true },
});

export const Member = agent("library.v1.Member", {
  borrow: { request: z.object({ title: z.string() }) },
  giveBack: { request: z.object({ title: z.string() }) },
});

export const book = Book.implement([holder], {
  async lend(ctx, { member }) {
    const current = await ctx.get(holder);
    if (current !== undefined) throw new Refused("LENT", `${current} has this book`, { final: true });
    ctx.set(holder, member);
  },
  release: (ctx) => ctx.clear(holder),
  getHolder: async (ctx) => ({ value: (await ctx.get(holder)) ?? "nobody" }),
});

export const member = Member.implement([titles], {
  async borrow(ctx, { title }) {
    // If the book refuses, this handler ends with the same refusal.
    await ctx.call(Book.at(title).lend({ member: ctx.key }));
    ctx.set(titles, [...(await ctx.get(titles)), title]);
  },
  async giveBack(ctx, { title }) {
    const before = await ctx.get(titles);
    const after = before.filter((other) => other !== title);
    if (after.length === before.length) return;
    ctx.set(titles, after);
    ctx.send(Book.at(title).release());
  },
});
