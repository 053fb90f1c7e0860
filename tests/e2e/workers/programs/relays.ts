// An agent type for each of many random schemas.

import * as fc from "fast-check";
import { kinds, relayOf } from "./models.js";

const samples = await fc.sample(kinds(), { seed: 1, numRuns: 24 });
export const RELAYS = samples.map(({ schema, values }, number) => ({
  values,
  ...relayOf(`typescript.relay${number}.Relay`, schema),
}));

export default RELAYS.map(({ implementation }) => implementation);
