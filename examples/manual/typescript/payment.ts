import { createHmac, timingSafeEqual } from "node:crypto";
import { agent, namedPromise, Refused, value } from "afdg";
import { z } from "zod";

const HOUR_MS = 3_600_000;

export const provider = {
  /** Makes a request to the provider. Throws an exception unless it succeeds. */
  async post(path: string, body: object, idempotencyKey: string): Promise<void> {
    const response = await fetch(process.env.PROVIDER_URL + path, {
      method: "POST",
      headers: { "content-type": "application/json", "idempotency-key": idempotencyKey },
      body: JSON.stringify(body),
      signal: AbortSignal.timeout(10_000),
    });
    if (!response.ok) throw new Error(`the provider has answered ${response.status}`);
  },
};

const Status = z.object({ state: z.string(), cents: z.int() });
const status = value("status", Status.default({ state: "new", cents: 0 }));
const paid = namedPromise("paid", z.string());
const seen = value("seen/*", z.boolean()); // One entity for each payment.

export const Order = agent("payment.v1.Order", {
  pay: { request: z.object({ cents: z.int() }), response: Status },
  confirm: { request: z.object({ payment: z.string() }) },
  refund: { request: z.object({ payment: z.string() }) },
  get: { response: Status, readOnly: true },
});

export const order = Order.implement(
  [status, paid, seen],
  {
    /** The workflow: asks for the payment, and waits an hour for it. */
    async pay(ctx, { cents }) {
      if (cents < 1 || (await ctx.get(status)).state !== "new") {
        throw new Refused("NOT_PAYABLE", "the order exists, or has no amount", { final: true });
      }
      const end = (state: string) => {
        ctx.set(status, { state, cents });
        return { state, cents };
      };
      const charge = { order: ctx.key, cents };
      try {
        await ctx.run("charge", (key) => provider.post("/charges", charge, key), { attempts: 5 });
      } catch (error) {
        if (error instanceof Refused) return end("failed");
        throw error;
      }
      ctx.set(status, { state: "waiting", cents });
      await ctx.waitFor(paid, HOUR_MS);
      // `confirm` may also have run just after the timeout.
      return end((await ctx.peek(paid)) !== undefined ? "paid" : "expired");
    },
    /** Ends the wait, or refunds a payment for which nobody waits. */
    async confirm(ctx, { payment }) {
      if (await ctx.get(seen.at(payment))) return;
      ctx.set(seen.at(payment), true);
      if ((await ctx.get(status)).state !== "waiting" || !(await ctx.complete(paid, payment))) {
        ctx.send(Order.at(ctx.key).refund({ payment }));
      }
    },
    async refund(ctx, { payment }) {
      await ctx.run("refund", (key) => provider.post("/refunds", { payment }, key));
    },
    get: (ctx) => ctx.get(status),
  },
  { releaseWhileWaiting: true },
);

export const Webhook = agent("payment.v1.Webhook", {
  receive: { http: { headers: ["x-signature"], idField: "payment" } },
});

export const webhook = Webhook.implement([], {
  receive(ctx, { headers, body }) {
    const secret = process.env.WEBHOOK_SECRET as string;
    const digest = createHmac("sha256", secret).update(body).digest();
    const given = Buffer.from(headers["x-signature"] ?? "", "hex");
    if (given.length !== digest.length || !timingSafeEqual(given, digest)) {
      throw new Refused("BAD_SIGNATURE", "the signature is wrong", { code: "PERMISSION_DENIED" });
    }
    const event = JSON.parse(new TextDecoder().decode(body));
    ctx.send(Order.at(event.order).confirm({ payment: event.payment }));
    return {};
  },
});
