// Describes exceptions with the author's frames only.

import { basename, dirname, sep } from "node:path";
import { fileURLToPath } from "node:url";
import { inspect } from "node:util";

const FOLDER = dirname(dirname(fileURLToPath(import.meta.url)));
/** Parts of the frames of Node and of this SDK. A bundler may have merged the SDK into the author's file. */
const FOREIGN = ["node:", "(<anonymous>)", "(index "].concat(
  basename(dirname(fileURLToPath(import.meta.url))) === "runtime"
    ? [FOLDER + sep, new URL("..", import.meta.url).href]
    : [],
);
const CAUSES_MAX = 4;

/** Returns one line with the exception and its causes. */
export function summaryOf(thrown: unknown): string {
  const parts = [];
  let error = thrown;
  do {
    parts.push(isError(error) ? `${error.name}: ${error.message}` : inspect(error, { depth: 2 }));
    error = isError(error) ? error.cause : undefined;
  } while (error !== undefined && parts.length <= CAUSES_MAX);
  return parts.join(", caused by ").replace(/\s*[\r\n]\s*/g, " ");
}

/** Returns the author's frames, innermost first. */
export function framesOf(thrown: unknown): string[] {
  const lines = isError(thrown) && typeof thrown.stack === "string" ? thrown.stack.split("\n") : [];
  const frames = lines.filter((line) => /^\s+at /.test(line) && !FOREIGN.some((part) => line.includes(part)));
  return frames.map((frame) => frame.trim());
}

/** Returns the summary and the frames, for a log. */
export function reportOf(thrown: unknown): string {
  return [summaryOf(thrown), ...framesOf(thrown)].join("\n    ");
}

function isError(value: unknown): value is Error {
  return typeof value === "object" && value !== null && "message" in value && "stack" in value;
}
