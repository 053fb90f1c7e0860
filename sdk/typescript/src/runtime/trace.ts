// Describes exceptions with the author's frames only.

import { basename, dirname, join, sep } from "node:path";
import { fileURLToPath } from "node:url";
import { inspect } from "node:util";

const HERE = dirname(fileURLToPath(import.meta.url));
/** The SDK's folder, as a path and as a URL, unless a bundler has merged the SDK into the author's file. */
const SDK =
  basename(HERE) === "runtime" || HERE.endsWith(join("afdg", "dist", "cjs"))
    ? [dirname(HERE) + sep, new URL("..", import.meta.url).href]
    : [];
/** Parts of the frames that are not the author's. */
const FOREIGN = ["(node:", "at node:", "at async node:", "(<anonymous>)", "(index ", ...SDK];
const CAUSES_MAX = 4;
/** A message may quote a whole response. Working on all of it would block the other turns. */
const MESSAGE_CHARS_MAX = 4096;
const STACK_CHARS_MAX = 32 * 1024;

/** Returns one line with the exception and its causes. Never throws, whatever getters the value has. */
export function summaryOf(thrown: unknown): string {
  const parts = [];
  try {
    let error = thrown;
    do {
      const text = isError(error) ? `${error.name}: ${error.message}` : inspect(error, { depth: 2 });
      parts.push(text.length > MESSAGE_CHARS_MAX ? `${text.slice(0, MESSAGE_CHARS_MAX)}…` : text);
      error = isError(error) ? error.cause : undefined;
    } while (error !== undefined && parts.length <= CAUSES_MAX);
  } catch {
    parts.push("a value that can't be printed");
  }
  return parts.join(", caused by ").replace(/\s+/g, " ");
}

/** Returns the author's frames, innermost first. */
export function framesOf(thrown: unknown): string[] {
  try {
    const lines = isError(thrown) ? String(thrown.stack).slice(-STACK_CHARS_MAX).split("\n") : [];
    const isOfAuthor = (line: string) => /^\s+at /.test(line) && !FOREIGN.some((part) => line.includes(part));
    return lines.filter(isOfAuthor).map((frame) => frame.trim());
  } catch {
    return [];
  }
}

/** Returns the summary and the frames, for a log. */
export function reportOf(thrown: unknown): string {
  return [summaryOf(thrown), ...framesOf(thrown)].join("\n    ");
}

function isError(value: unknown): value is Error {
  return typeof value === "object" && value !== null && "message" in value && "stack" in value;
}
