import { agent, promise } from "afdg";
import { z } from "zod";

const WEEK_MS = 7 * 86_400_000;
const delivery = promise("delivery", z.object({ name: z.string() }));

async function bookCourier(idempotencyKey: string, promiseId: string): Promise<void> {
  // In place of a request to the courier, which would get both values.
  console.log(`request ${idempotencyKey}: report to /promises/${promiseId}`);
}

export const Parcel = agent("parcel.v1.Parcel", { ship: { response: z.object({ value: z.string() }) } });

export default Parcel.implement(
  [delivery],
  {
    async ship(ctx) {
      const open = await ctx.promise(delivery);
      await ctx.run("book", (key) => bookCourier(key, open.id), { attempts: 5, timeoutMs: 10_000 });
      await ctx.waitFor(open, WEEK_MS);
      // This also returns a receipt that has arrived just after the timeout.
      const receipt = await ctx.close(open);
      return { value: receipt ? `signed by ${receipt.name}` : "lost" };
    },
  },
  { releaseWhileWaiting: true },
);
