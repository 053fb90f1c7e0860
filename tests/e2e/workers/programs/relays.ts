// An agent type for each of many random schemas.

import fc from "fast-check";
import { kinds, relayOf } from "./models.js";

export const RELAYS = fc
  .sample(kinds(), { seed: 1, numRuns: 24 })
  .map(({ schema, values }, number) => ({ values, ...relayOf(`typescript.relay${number}.Relay`, schema) }));

export default RELAYS.map(({ implementation }) => implementation);
