import { agent, eventSourced, Refused } from "afdg";
import { z } from "zod";

const Entry = z.object({ cents: z.int(), note: z.string() }).meta({ title: "Entry" });
const Balance = z.object({ cents: z.int().default(0) });

export const entries = eventSourced({
  state: Balance,
  event: Entry,
  version: 1,
  apply(state, event) {
    state.cents += event.cents;
  },
});

export const Ledger = agent("ledger.v1.Ledger", { book: { request: Entry, response: Balance } });

export default Ledger.implement([entries], {
  async book(ctx, entry) {
    const before = await ctx.state(entries);
    if (before.cents + entry.cents < 0) throw new Refused("SHORT", "not enough money", { final: true });
    return await ctx.emit(entries, entry);
  },
});
