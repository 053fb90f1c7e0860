import assert from "node:assert/strict";
import test from "node:test";
import { testGrid } from "afdg";
import wallet, { balance, Wallet } from "./wallet.js";

test("give", async (t) => {
  const grid = testGrid(t, wallet, { twice: true });
  await grid.call(Wallet.at("ann").add({ cents: 50 }));
  const left = await grid.call(Wallet.at("ann").give({ to: ["bob", "eve"], cents: 20 }));
  assert.deepEqual(left, { cents: 10 });
  assert.deepEqual(await grid.items(Wallet.at("bob"), balance), [20]);
});
