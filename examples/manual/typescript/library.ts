import { agent, list, Refused, value } from "afdg";
import { z } from "zod";

const holder = value("holder", z.string().default("nobody"));
const history = list("history", z.string());

export const Book = agent("library.v1.Book", {
  lend: { request: z.object({ member: z.string() }) },
  release: { request: z.object({ member: z.string() }) },
  getHolder: { response: z.object({ value: z.string() }), readOnly: true },
});

export const Member = agent("library.v1.Member", {
  borrow: { request: z.object({ title: z.string() }) },
  giveBack: { request: z.object({ title: z.string() }) },
});

export const book = Book.implement([holder], {
  async lend(ctx, { member }) {
    const current = await ctx.get(holder);
    if (current !== "nobody") throw new Refused("LENT", `${current} has this book`, { final: true });
    ctx.set(holder, member);
  },
  async release(ctx, { member }) {
    if ((await ctx.get(holder)) === member) ctx.clear(holder);
  },
  getHolder: async (ctx) => ({ value: await ctx.get(holder) }),
});

export const member = Member.implement([history], {
  async borrow(ctx, { title }) {
    // If the book refuses, this handler ends with the same refusal.
    await ctx.call(Book.at(title).lend({ member: ctx.key }));
    ctx.push(history, title);
  },
  giveBack(ctx, { title }) {
    ctx.send(Book.at(title).release({ member: ctx.key }));
  },
});
