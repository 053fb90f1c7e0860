// The conditions of a search. See docs/agents/indexes.md.

import { describe, tagOf } from "../schema/conversion.js";

const OPERATORS = ["=", "!=", "<", "<=", ">", ">="] as const;

/** A path, an operator and a value, such as `["order.status", "=", "unpaid"]`. */
export type Condition = readonly [
  path: string,
  operator: (typeof OPERATORS)[number],
  value: string | number | bigint | boolean | Date | null,
];

/** Returns a condition as the grid takes it. A text stays a text, whatever it contains. */
export function textOf(condition: Condition): string {
  const [path, operator, value] = Array.isArray(condition) ? condition : [];
  if (typeof path !== "string" || !OPERATORS.some((known) => known === operator)) {
    throw new TypeError(
      `a condition is an array such as ["order.total", ">=", 100], not ${describe(condition)}`,
    );
  }
  const isNumber = typeof value === "number" || tagOf(value) === "Date";
  if (isNumber ? !Number.isFinite(Number(value)) : value === undefined || Object(value) === value) {
    throw new TypeError(`the condition on ${path} can't compare with ${describe(value)}`);
  }
  return `${path} ${operator} ${typeof value === "bigint" ? value : JSON.stringify(value)}`;
}
