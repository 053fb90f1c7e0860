import { agent } from "afdg";
import { z } from "zod";

const FREE_FROM_CENTS = Number(process.env.FREE_FROM_CENTS ?? 5000);

class Carrier {
  token = "";

  connect(): void {
    if (!process.env.CARRIER_TOKEN) throw new Error("CARRIER_TOKEN must be set");
    this.token = process.env.CARRIER_TOKEN;
  }

  async price(cents: number): Promise<number> {
    // In place of a request to the carrier, which would send `this.token`.
    return cents >= FREE_FROM_CENTS ? 0 : 490;
  }
}

const carrier = new Carrier();

export const Quote = agent("shipping.v1.Quote", {
  total: { request: z.object({ cents: z.int() }), response: z.object({ value: z.int() }) },
});

export default Quote.implement(
  [],
  {
    total: async (ctx, { cents }) => ({
      value: cents + (await ctx.run("price", () => carrier.price(cents))),
    }),
  },
  { onStart: () => carrier.connect() },
);
