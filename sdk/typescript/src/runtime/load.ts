// Loads the author's file.

import { existsSync, readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { dirname, join } from "node:path";
import { pathToFileURL } from "node:url";
import type { Implementation } from "../agent.js";
import { isImplementation } from "./catalog.js";

/** A failure whose message is complete advice. */
export class LoadError extends Error {}

const TYPESCRIPT = /\.[cm]?tsx?$/;
const PRELOADED = ["zod", "../index.js"];
const NEEDS_TSX = new Set(["ERR_UNKNOWN_FILE_EXTENSION", "ERR_UNSUPPORTED_TYPESCRIPT_SYNTAX"]);

/** Returns the implementations that a file exports: by default, by name, or in an array. */
export async function load(file: string): Promise<Implementation[]> {
  const loader = TYPESCRIPT.test(file) ? findTsx(file) : undefined;
  if (loader) {
    // Each import after tsx takes a trip to another thread. Loading these first halves the time to start.
    if (isModule(file)) await Promise.allSettled(PRELOADED.map((name) => import(name)));
    await import(pathToFileURL(loader).href);
  }
  let exports: Record<string, unknown>;
  try {
    exports = await import(pathToFileURL(file).href);
  } catch (error) {
    throw loader || !TYPESCRIPT.test(file) ? error : withoutTsx(file, error);
  }
  // The default export of CommonJS holds all others.
  const isPlain = typeof exports.default === "object" && !isImplementation(exports.default);
  const values = [...Object.values(exports), ...(isPlain ? Object.values(exports.default ?? {}) : [])];
  return sorted([...new Set(values.flat().filter(isImplementation))]);
}

/** The order of exports differs between the module systems, and a hello must not. */
function sorted(implementations: Implementation[]): Implementation[] {
  const name = ({ agentType }: Implementation) => agentType.name;
  return implementations.sort((a, b) => Number(name(a) > name(b)) - Number(name(a) < name(b)));
}

/** Returns whether tsx loads the file as an ES module. Only speed depends on the answer. */
function isModule(file: string): boolean {
  if (/\.[cm]ts$/.test(file)) return file.endsWith(".mts");
  for (let folder = dirname(file); folder !== dirname(folder); folder = dirname(folder)) {
    const manifest = join(folder, "package.json");
    if (existsSync(manifest)) return /"type"\s*:\s*"module"/.test(readFileSync(manifest, "utf8"));
  }
  return false;
}

function findTsx(file: string): string | undefined {
  for (const origin of [file, import.meta.url]) {
    try {
      return createRequire(origin).resolve("tsx");
    } catch {
      // The next place may have it, or Node may strip the types itself.
    }
  }
  return undefined;
}

function withoutTsx(file: string, error: unknown): unknown {
  const { code = "", message } = error as NodeJS.ErrnoException;
  const advice = "run `npm install tsx`, or pass a compiled .js file";
  if (NEEDS_TSX.has(code))
    return new LoadError(`Node ${process.version} can't load ${file} by itself; ${advice}`);
  // Node's own type stripping resolves no `./other.js` to `./other.ts`, and converts no modules to CommonJS.
  const isLimit =
    error instanceof SyntaxError || (code === "ERR_MODULE_NOT_FOUND" && /find module/.test(message));
  return isLimit ? new LoadError(`${message}\nNode has loaded ${file} without tsx; ${advice}`) : error;
}
