// The functions that run when a worker starts and ends.

import type { ImplementationOptions } from "../agent.js";
import { reportOf } from "./trace.js";

type Hook = () => unknown;

/** The hooks of the hosted types. A function that several types name runs once. */
export class Hooks {
  private readonly onStart: Hook[];
  private readonly onStop: Hook[];
  private hasStarted = false;

  constructor(options: readonly ImplementationOptions[]) {
    this.onStart = [...new Set(options.flatMap(({ onStart }) => onStart ?? []))];
    this.onStop = [...new Set(options.flatMap(({ onStop }) => onStop ?? []))];
  }

  get hasStopHooks(): boolean {
    return this.onStop.length > 0;
  }

  async start(): Promise<void> {
    for (const hook of this.onStart) await hook();
    this.hasStarted = true;
  }

  /** Runs the stop hooks in reverse order, also after one of them has failed. */
  async stop(): Promise<void> {
    const hooks = this.hasStarted ? this.onStop.toReversed() : [];
    this.hasStarted = false;
    for (const hook of hooks) {
      try {
        await hook();
      } catch (thrown) {
        console.error(`a stop hook has failed: ${reportOf(thrown)}`);
      }
    }
  }
}
