// JSON text from and to values. Unlike the built-in functions, these keep all digits of large integers.

import { Float, type Format, Mismatch } from "./conversion.js";
import { read } from "./read.js";
import type { Type } from "./type.js";
import { write } from "./write.js";

type JsonFormat = Extract<Format, "json" | "protoJson">;

const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;
const LARGE_INTEGER = /^-?\d{16,20}$/;
/** The key of an object that stands for a large integer while the text is parsed. */
const INTEGER_KEY = "\0integer";

export function toJson(type: Type, value: unknown, format: JsonFormat): string {
  return print(write(type, value, format));
}

export function fromJson(type: Type, text: string, format: JsonFormat, ignored?: string[]): unknown {
  // Protobuf's JSON has its large integers in strings, so a long number there is a double.
  return read(type, parse(format === "json" ? markIntegers(text) : text), format, ignored);
}

function print(tree: unknown): string {
  if (tree instanceof Float) return Object.is(tree.value, -0) ? "-0.0" : JSON.stringify(tree.value);
  if (typeof tree === "bigint") return String(tree);
  if (Array.isArray(tree) || ArrayBuffer.isView(tree))
    return `[${Array.from(tree as unknown[], print).join()}]`;
  if (!(tree instanceof Map)) return JSON.stringify(tree ?? null);
  return `{${Array.from(tree, ([key, value]) => `${JSON.stringify(String(key))}:${print(value)}`).join()}}`;
}

function markIntegers(text: string): string {
  if (!/\d{16}/.test(text)) return text;
  return text.replace(STRING_OR_NUMBER, (token) => {
    const isLarge = LARGE_INTEGER.test(token) && !Number.isSafeInteger(Number(token));
    return isLarge ? JSON.stringify({ [INTEGER_KEY]: token }) : token;
  });
}

function parse(text: string): unknown {
  try {
    return JSON.parse(text, (_, value) => {
      if (typeof value !== "object" || value === null || Array.isArray(value)) return value;
      return LARGE_INTEGER.test(value[INTEGER_KEY])
        ? BigInt(value[INTEGER_KEY])
        : new Map(Object.entries(value));
    });
  } catch (error) {
    throw new Mismatch(`it is not JSON: ${(error as Error).message}`);
  }
}
