import { agent, eventSourced, Updates } from "afdg";
import { z } from "zod";

const Account = z.object({ cents: z.int().default(0) });
const Deposit = z.object({ cents: z.int() }).meta({ title: "Deposit" });
const Change = z
  .discriminatedUnion("type", [
    z.object({ type: z.literal("deposited"), cents: z.int() }),
    z.object({ type: z.literal("closed") }),
  ])
  .meta({ title: "Change" });

const account = eventSourced({
  state: Account,
  event: Change,
  topic: "ledger",
  apply(state, event) {
    state.cents = event.type === "deposited" ? state.cents + event.cents : 0;
  },
});

export const Savings = agent("savings.v1.Savings", {
  onDeposit: { request: Deposit, subscribe: { topic: "deposits", format: "json" } },
  watch: { response: Account, stream: true },
});

export default Savings.implement(
  [account],
  {
    onDeposit: (ctx, { cents }) => ctx.emit(account, { type: "deposited", cents }),
    watch: async (ctx) => Updates.latest(await ctx.state(account)),
  },
  { topics: [{ name: "ledger" }, { name: "deposits" }], indexes: ["state.cents"] },
);
