// Each value of a random schema survives every place that encodes it.
// Set `AFDG_SEED` for other schemas, and `AFDG_EXAMPLES` for more.

import test from "node:test";
import { TestGrid } from "afdg";
import * as fc from "fast-check";
import { checkRelay, kinds, relayOf } from "./models.js";

const cases = kinds().chain(({ schema, values }) =>
  fc.record({ schema: fc.constant(schema), values: fc.array(values, { minLength: 5, maxLength: 5 }) }),
);

test("a value survives request, item, action, event and response", async () => {
  const property = fc.asyncProperty(cases, async ({ schema, values }) => {
    const { type, implementation } = relayOf("random.v1.Relay", schema);
    const grid = new TestGrid([implementation], { twice: true });
    try {
      for (const [index, value] of values.entries()) await checkRelay(grid, type.at(`${index}`), value);
    } finally {
      await grid.close();
    }
  });
  const { AFDG_SEED = 1, AFDG_EXAMPLES = 80 } = process.env;
  await fc.assert(property, { seed: Number(AFDG_SEED), numRuns: Number(AFDG_EXAMPLES), endOnFailure: true });
});
