// Lets the running turn see calls and refusals that are created without its context, by any copy of the SDK.

import type { Target } from "./agent.js";

export interface Observer {
  onCall(call: Target): void;
  onRefusal(): void;
  /** The handler has called `Promise.race` or `Promise.any`. */
  onRace(): void;
  /** The handler has called `Promise.all`. Returns the promise that it gets instead, if any. */
  onAll(gathered: Promise<unknown>): Promise<unknown> | undefined;
}

const KEY = Symbol.for("afdg.observer");
const shared = globalThis as { [KEY]?: { current: Observer | undefined } };
shared[KEY] ??= { current: undefined };

/** `current` is the run whose code is executing. */
export const observer = shared[KEY];
