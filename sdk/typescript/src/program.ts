import { createRequire } from "node:module";

/** Returns the path of the program `afdg`: `$AFDG_PROGRAM`, or else that of this platform's package. */
export function findProgram(): string {
  if (process.env.AFDG_PROGRAM) return process.env.AFDG_PROGRAM;
  const name = `afdg-${process.platform}-${process.arch}`;
  try {
    return createRequire(import.meta.url).resolve(`${name}/bin/afdg`);
  } catch {
    throw new Error(
      `the program afdg is missing, because the package ${name} is not installed. Install its archive together ` +
        "with that of afdg, and without --omit=optional. If package-lock.json was written on another platform, " +
        "delete it and node_modules, and install again. Or set AFDG_PROGRAM to the program's path. " +
        "Packages exist for Linux with glibc, and for macOS.",
    );
  }
}

/** Returns the error for a program that was found, but did not start. */
export function startFailure(program: string, error: Error): Error {
  const advice = "check that it exists and is executable; on Linux it needs glibc, which Alpine lacks";
  return new Error(`${program} can't be started (${error.message}); ${advice}`);
}
