import assert from "node:assert/strict";
import { createHmac } from "node:crypto";
import test from "node:test";
import { testGrid } from "afdg";
import { Order, order, provider, Webhook, webhook } from "./payment.js";

process.env.WEBHOOK_SECRET = "test";
const pay = Order.at("17").pay({ cents: 990 });

function signed(secret: string) {
  const body = Buffer.from(JSON.stringify({ order: "17", payment: "p-1" }));
  const signature = createHmac("sha256", secret).update(body).digest("hex");
  return Webhook.at("main").receive({ headers: { "x-signature": signature }, body });
}

test("only a signed webhook pays", async (t) => {
  const post = t.mock.method(provider, "post", async () => {});
  const grid = testGrid(t, order, webhook, { twice: true });
  const workflow = await grid.start(pay);
  await assert.rejects(grid.call(signed("wrong")), { reason: "BAD_SIGNATURE" });
  assert.equal(await workflow.result(), undefined);

  await grid.call(signed("test"));
  await grid.call(signed("test"));
  assert.equal((await workflow.result())?.state, "paid");
  assert.equal(post.mock.callCount(), 1);
});

test("a late payment is refunded once", async (t) => {
  const post = t.mock.method(provider, "post", async () => {});
  const grid = testGrid(t, order, webhook, { twice: true });
  const workflow = await grid.start(pay);
  await grid.advance(3_600_000);
  assert.equal((await workflow.result())?.state, "expired");

  await grid.call(signed("test"));
  await grid.call(signed("test"));
  const paths = post.mock.calls.map((call) => call.arguments[0]);
  assert.deepEqual(paths, ["/charges", "/refunds"]);
  // `call` succeeds even if a send of its handler fails.
  assert.deepEqual(await grid.takeFailedSends(), []);
});

test("an order fails while the provider is down", async (t) => {
  const post = t.mock.method(provider, "post", () => Promise.reject(new Error("down")));
  const grid = testGrid(t, order, webhook, { twice: true });
  assert.equal((await grid.call(pay)).state, "failed");
  assert.equal(post.mock.callCount(), 5);
});
