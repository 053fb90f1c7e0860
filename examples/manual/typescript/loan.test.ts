import assert from "node:assert/strict";
import test from "node:test";
import { testGrid } from "afdg";
import loan, { Loan } from "./loan.js";

const DAY_MS = 86_400_000;
const MONTHLY = "0 9 1 * *";

test("a loan is paid month by month", async (t) => {
  const ann = Loan.at("ann");
  const grid = testGrid(t, loan, { twice: true });
  await assert.rejects(grid.call(ann.start({ instalments: 0, cron: MONTHLY })), { reason: "NO_INSTALMENTS" });

  await grid.call(ann.start({ instalments: 3, cron: MONTHLY }));
  await grid.advance(40 * DAY_MS);
  assert.deepEqual(await grid.call(ann.get()), { value: 1 });

  await grid.advance(365 * DAY_MS);
  assert.deepEqual(await grid.call(ann.get()), { value: 0 });
  assert.deepEqual(await grid.schedules(ann), []);
  assert.deepEqual(await grid.takeFailedSends(), []);
});
