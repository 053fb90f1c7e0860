// Numbers, times and JSON as text.

const TIME_UNITS = [
  ["d", 86_400_000],
  ["h", 3_600_000],
  ["min", 60_000],
  ["s", 1_000],
  ["ms", 1],
];
const SIZE_UNITS = [
  ["TiB", 2 ** 40],
  ["GiB", 2 ** 30],
  ["MiB", 2 ** 20],
  ["KiB", 2 ** 10],
  ["B", 1],
];
/** Deeper JSON is not indented further. Otherwise, its size would grow with the square of its depth. */
const INDENTS_MAX = 32;
const JSON_TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|\{\}|\[\]|[{}[\],:]|\s+/g;

export const count = (integer) => BigInt(integer).toLocaleString("en");
export const decimal = (number) => number.toLocaleString("en", { maximumFractionDigits: number < 1 ? 2 : 1 });
export const plural = (integer, noun) => `${count(integer)}\u00a0${noun}${Number(integer) === 1 ? "" : "s"}`;
export const duration = (ms) => withUnit(Number(ms), TIME_UNITS);
export const size = (bytes) => withUnit(Number(bytes), SIZE_UNITS);

function withUnit(number, units) {
  const [name, factor] = units.find(([, factor]) => number >= factor) ?? units.at(-1);
  return `${decimal(number / factor)}\u00a0${name}`;
}

/** Returns a time in the browser's zone, with the date unless it is today. */
export function time(ms) {
  const date = new Date(Number(ms));
  const dateStyle = date.toDateString() === new Date().toDateString() ? undefined : "medium";
  return date.toLocaleString("en-GB", { dateStyle, timeStyle: "medium" });
}

/** Lays out JSON text, on one line if `indent` is empty. Parsing the text would round large integers. */
export function layOut(json, indent) {
  let depth = 0;
  function gap(step) {
    depth += step;
    return indent && `\n${indent.repeat(Math.min(depth, INDENTS_MAX))}`;
  }
  return json.replace(JSON_TOKEN, (token) => {
    if (token === "{" || token === "[") return token + gap(1);
    if (token === "}" || token === "]") return gap(-1) + token;
    if (token === ",") return `,${gap(0) || " "}`;
    return token === ":" ? ": " : token.trim();
  });
}
