// What reading and writing share: the formats, the position within a value, and the errors.

import { type MaybeType, type Type, type Usage, type Verdict, walk } from "./type.js";

/**
 * The form of encoded data.
 *
 * - `item`: MessagePack that is stored.
 * - `message`: MessagePack that the node converts from and to protobuf.
 * - `json`: plain JSON, as in promises and records.
 * - `protoJson`: protobuf's JSON mapping, as on the HTTP port.
 */
export type Format = "item" | "message" | "json" | "protoJson";

/** A number that is encoded as a float, even if it is whole. */
export class Float {
  constructor(readonly value: number) {}
}

/** A value that does not fit its schema. Callers add what the value was meant for. */
export class Mismatch extends Error {}

/** In an item, names the option of a union that would otherwise be read as an earlier one. */
export const OPTION_KEY = "_type";

/** Deeper values are probably cyclic, and the grid's tools can't show them. */
const DEPTH_MAX = 128;
const SHOWN_CHARS_MAX = 40;
/** zod's output replaces only these values. It would drop the key `__proto__` of any other. */
const REPLACED_KINDS = new Set(["string", "timeText", "int", "float", "bigint", "bool"]);

const converting = new WeakMap<Type, boolean>();

/** One pass over one value. */
export class Conversion {
  /** The field names and indexes that lead to the current part. */
  protected readonly path: unknown[] = [];
  protected readonly isProtobuf: boolean;
  /** The number of unions around the current part. */
  protected unions = 0;
  /** The number of unknown fields that objects within unions have dropped. */
  protected dropped = 0;

  private readonly usage: Usage;
  /** zod parses the value as a whole, so its parts are not validated. */
  private readonly isRaw: boolean;

  constructor(
    outermost: Type,
    protected readonly format: Format,
    private readonly isWriting: boolean,
  ) {
    this.usage = outermost.usage ?? "stored";
    this.isRaw = outermost.whole !== undefined;
    this.isProtobuf = format === "message" || format === "protoJson";
  }

  protected enter(step: unknown): void {
    if (this.path.push(step) <= DEPTH_MAX) return;
    this.path.length = 1;
    throw this.mismatch(`it is cyclic, or has more than ${DEPTH_MAX} levels`);
  }

  /** Applies the schema's own rules, such as `min` or `trim`. As in zod, a default is exempt from them. */
  protected validated(type: Type, value: unknown, wrapper?: MaybeType): unknown {
    if (!type.validate || this.isRaw) return value;
    const verdict = this.verdictOf(type.validate, value);
    if (verdict.issues && wrapper?.fallback && wrapper.fallback() === value) return value;
    const result = this.resultOf(verdict);
    if (!REPLACED_KINDS.has(type.kind) || Object.is(result, value)) return value;
    if (Object.is(this.verdictOf(type.validate, result).value, result)) return result;
    // Unlike `trim`, this `overwrite` changes its own result, so only one side may apply it.
    if (this.usage === "stored" && this.isWriting) {
      throw this.mismatch(
        "its schema would convert it again whenever it is stored; convert it in the handler",
      );
    }
    return this.usage === (this.isWriting ? "response" : "input") ? result : value;
  }

  /** Returns zod's output for a whole value. */
  parsed(parse: NonNullable<Type["validate"]>, value: unknown): unknown {
    return this.resultOf(this.verdictOf(parse, value));
  }

  /** Returns the default, unless that is the output of a transform, which zod has to supply itself. */
  protected fallbackOf(type: MaybeType): unknown {
    if (!this.isRaw || !type.fallback) return type.fallback?.();
    if (!converting.has(type))
      converting.set(
        type,
        walk(type).some((part) => part.kind === "maybe" && part.pipe),
      );
    return converting.get(type) ? undefined : type.fallback();
  }

  private verdictOf(validate: NonNullable<Type["validate"]>, value: unknown): Verdict {
    const verdict = validate(value);
    if (!("then" in verdict)) return verdict;
    verdict.catch(() => {});
    throw this.mismatch("a refinement of its schema is asynchronous or has thrown; let it return a boolean");
  }

  private resultOf({ value, issues }: Verdict): unknown {
    const issue = issues?.[0];
    if (!issue) return value;
    this.path.push(...(issue.path ?? []));
    throw this.mismatch(issue.message);
  }

  /** Returns the result for the first option that fits. One that drops fields is passed over for a better one. */
  protected bestOf<Option>(options: Option[], convert: (option: Option) => unknown): unknown {
    const [depth, before] = [this.path.length, this.dropped];
    const problems = [];
    let best: { option: Option; dropped: number } | undefined;
    this.unions++;
    try {
      for (const option of options) {
        try {
          const result = convert(option);
          if (this.dropped === before) return result;
          if (!best || this.dropped < best.dropped) best = { option, dropped: this.dropped };
        } catch (error) {
          if (!(error instanceof Mismatch)) throw error;
          problems.push(error.message);
          this.path.length = depth;
        }
        this.dropped = before;
      }
      if (best) return convert(best.option);
    } finally {
      this.unions--;
    }
    throw this.mismatch(`it fits no option of its union (${problems.join("; ")})`);
  }

  protected expected(wanted: string, found: unknown): Mismatch {
    return this.mismatch(`expected ${wanted}, found ${describe(found)}`);
  }

  protected expectedOneOf(values: unknown[], found: unknown): Mismatch {
    return this.expected(values.map(describe).join(" or "), found);
  }

  protected mismatch(problem: string): Mismatch {
    const path = this.path.map(String).join(".");
    return new Mismatch(path ? `field '${path}': ${problem}` : problem);
  }
}

/** Returns the text of a mismatch, and throws any other error again. */
export function problemOf(error: unknown): string {
  if (error instanceof Mismatch) return error.message;
  throw error;
}

/** Returns the built-in kind of an object, such as `Date`. Unlike `instanceof`, works across realms. */
export function tagOf(value: unknown): string {
  return Object.prototype.toString.call(value).slice("[object ".length, -1);
}

/** Sets a property, also one named `__proto__`. */
export function put(object: Record<string, unknown>, key: string, value: unknown): void {
  if (key !== "__proto__") object[key] = value;
  else Object.defineProperty(object, key, { value, enumerable: true, writable: true, configurable: true });
}

/** Returns a short description of a value, for an error. */
export function describe(value: unknown): string {
  if (typeof value === "string") {
    return JSON.stringify(value.length > SHOWN_CHARS_MAX ? `${value.slice(0, SHOWN_CHARS_MAX)}…` : value);
  }
  if (value === undefined) return "nothing";
  if (typeof value === "bigint") return `${value}n`;
  if (typeof value === "function") return "a function";
  if (typeof value !== "object" || value === null) return String(value);
  if (tagOf(value) === "Promise") return "a promise, which lacks an await";
  if (Array.isArray(value)) return "an array";
  if (tagOf(value) === "Uint8Array") return "bytes";
  const name = Object.getPrototypeOf(value)?.constructor?.name ?? "Object";
  return name === "Object" ? "an object" : `an instance of ${name}`;
}
