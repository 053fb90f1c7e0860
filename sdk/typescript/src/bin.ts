#!/usr/bin/env node
// The command `afdg`: runs the platform's program, and ends as that does.

import { spawn } from "node:child_process";
import { constants } from "node:os";
import { isatty } from "node:tty";
import { findProgram, startFailure } from "./program.js";

function main(): void {
  const program = findProgram();
  // Workers use the Node that runs this command, which need not be on the PATH.
  const env = { AFDG_NODE: process.execPath, ...process.env };
  // The listeners come first: a signal without one would end this process, and leave the program running.
  for (const signal of ["SIGTERM", "SIGHUP"] as const) process.on(signal, () => child.kill(signal));
  // A terminal sends these to the program too, and a second signal would end it without draining.
  const hasTerminal = [0, 1, 2].some(isatty);
  for (const signal of ["SIGINT", "SIGQUIT"] as const)
    process.on(signal, () => hasTerminal || child.kill(signal));
  const child = spawn(program, process.argv.slice(2), { stdio: "inherit", env });
  child.on("error", (error) => fail(startFailure(program, error)));
  child.on("exit", (code, signal) => process.exit(signal ? 128 + constants.signals[signal] : code));
}

function fail(error: unknown): never {
  console.error(`error: ${(error as Error).message}`);
  process.exit(1);
}

try {
  main();
} catch (error) {
  fail(error);
}
