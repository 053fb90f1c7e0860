import assert from "node:assert/strict";
import test, { type TestContext } from "node:test";
import { testGrid } from "afdg";
import cart, { Cart } from "./cart.js";

const HOUR_MS = 60 * 60 * 1000;
const alice = Cart.at("alice");
const pen = { product: "pen", units: 2 };
const pad = { product: "pad", units: 1 };

// `twice` runs each turn twice, and fails the test if a handler is not deterministic.
const start = (t: TestContext) => testGrid(t, cart, { twice: true });

test("each customer has a cart", async (t) => {
  const grid = start(t);
  await grid.call(alice.add(pen));
  assert.deepEqual(await grid.call(alice.add(pad)), { items: [pen, pad] });
  assert.deepEqual(await grid.call(Cart.at("bob").get()), { items: [] });
});

test("an item needs units", async (t) => {
  await assert.rejects(start(t).call(alice.add({ ...pen, units: 0 })), { reason: "NO_UNITS" });
});

test("a cart is cleared a day after the last addition", async (t) => {
  const grid = start(t);
  for (const item of [pen, pad]) {
    await grid.call(alice.add(item));
    await grid.advance(23 * HOUR_MS);
  }
  assert.deepEqual(await grid.call(alice.get()), { items: [pen, pad] });
  await grid.advance(HOUR_MS);
  assert.deepEqual(await grid.call(alice.get()), { items: [] });
});
