// Loads the author's file.

import { createRequire } from "node:module";
import { pathToFileURL } from "node:url";
import type { Implementation } from "../agent.js";
import { isImplementation } from "./catalog.js";

/** A failure whose message is complete advice. */
export class LoadError extends Error {}

const TYPESCRIPT = /\.[cm]?tsx?$/;
const NEEDS_TSX = new Set(["ERR_UNKNOWN_FILE_EXTENSION", "ERR_UNSUPPORTED_TYPESCRIPT_SYNTAX"]);

/** Returns the implementations that a file exports: by default, by name, or in an array. */
export async function load(file: string): Promise<Implementation[]> {
  const loader = TYPESCRIPT.test(file) ? findTsx(file) : undefined;
  if (loader) await import(pathToFileURL(loader).href);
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
