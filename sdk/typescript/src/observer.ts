// Lets the running turn see calls and refusals that are created without its context, by any copy of the SDK.

import type { Target } from "./agent.js";

export interface Observer {
  onCall(call: Target): void;
  onRefusal(): void;
}

const KEY = Symbol.for("afdg.observer");
const shared = globalThis as { [KEY]?: { current: Observer | undefined } };
shared[KEY] ??= { current: undefined };

/** `current` is the run whose code is executing. */
export const observer = shared[KEY];
