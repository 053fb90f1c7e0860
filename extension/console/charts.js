// Charts of the rate, the errors and the latency of turns.
//
// Positions are percentages, so a chart fills any width while its text keeps its size.

import { read } from "./api.js";
import { h, svg } from "./dom.js";
import { decimal, duration, time } from "./format.js";
import { panel, RARELY_MS } from "./live.js";
import { detail, empty, muted, silentRegions, table, timeOf } from "./widgets.js";

const LATENCY_UNITS = [
  ["s", 1_000_000],
  ["ms", 1_000],
  ["µs", 1],
];
/** The top of an axis is one of these numbers times a power of 10, so that its half is a round number too. */
const AXIS_STEPS = [1, 2, 4, 6, 8, 10];
const TICK_FORMAT = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });

const latencyUnit = (us) => LATENCY_UNITS.find(([, factor]) => us >= factor) ?? LATENCY_UNITS.at(-1);
const latency = (us) => `${decimal(us / latencyUnit(us)[1])}\u00a0${latencyUnit(us)[0]}`;
const perSecond = (rate) => `${decimal(rate)}/s`;

/** `unit` returns the name and the size of the axis' unit. `value` returns `undefined` for a gap. */
const CHARTS = [
  {
    title: "Messages",
    unit: () => ["per second", 1],
    format: perSecond,
    lines: [{ name: "Messages", tone: "accent", value: (point) => point.messages_per_second }],
  },
  {
    title: "Errors",
    unit: () => ["per second", 1],
    format: perSecond,
    lines: [{ name: "Errors", tone: "bad", value: (point) => point.errors_per_second }],
  },
  {
    title: "Latency of turns",
    unit: latencyUnit,
    format: latency,
    lines: [
      { name: "Median", tone: "accent", value: (point) => Number(point.p50_us) || undefined },
      { name: "99th percentile", tone: "warn dashed", value: (point) => Number(point.p99_us) || undefined },
    ],
  },
];

/** Returns a panel with the charts of one type, or of all. */
export function chartsPanel(type) {
  async function load() {
    const { points, interval_ms, silent_regions } = await read("Messages/GetSeries", { type });
    const isIdle = points.every((point) => point.messages_per_second === 0);
    const span = points.length > 0 ? `in the last ${duration(points.length * interval_ms)}` : "yet";
    if (isIdle) return [silentRegions(silent_regions), empty(`No messages were counted ${span}.`)];
    const charts = CHARTS.map((kind) => chart(kind, points, Number(interval_ms)));
    return [
      silentRegions(silent_regions),
      h("div", { class: "charts" }, charts),
      values(points, interval_ms),
    ];
  }
  return panel("Rate, errors and latency", load, RARELY_MS);
}

function chart({ title, unit, format, lines }, points, intervalMs) {
  const peakOf = (line) => Math.max(0, ...points.map((point) => line.value(point) ?? 0));
  const peak = Math.max(...lines.map(peakOf));
  const [unitName, factor] = unit(peak);
  const top = axisTop(peak / factor);
  const shown = (line, point) => (line.value(point) === undefined ? "none" : format(line.value(point)));
  const path = (line) =>
    svg("path", { class: line.tone, d: steps(points.map((point) => line.value(point) / factor / top)) });
  const readout = (point) => `${time(point.start_ms)}: ${lines.map((line) => shown(line, point)).join(", ")}`;
  const legend = (line) =>
    detail(
      h("span", { class: `swatch ${line.tone}` }),
      `${line.name}: latest ${shown(line, points.at(-1))}, peak ${format(peakOf(line))}`,
    );
  const plot = svg(
    "svg",
    { class: "plot", role: "img", "aria-label": `${title} over time, with a peak of ${format(peak)}` },
    valueAxis(top),
    timeAxis(Number(points[0].start_ms), points.length * intervalMs),
    svg("svg", { viewBox: `0 0 ${points.length} 1`, preserveAspectRatio: "none" }, lines.map(path)),
    points.map((point, index) => hoverColumn(index, points.length, readout(point))),
  );
  const caption = h("figcaption", {}, h("strong", {}, title), muted(` (${unitName})`));
  return h("figure", {}, caption, plot, lines.map(legend));
}

function axisTop(peak) {
  if (peak === 0) return 1;
  const power = 10 ** Math.floor(Math.log10(peak));
  return power * (AXIS_STEPS.find((step) => step * power >= peak) ?? AXIS_STEPS.at(-1));
}

/** Returns a path with a step for each height from 0 to 1, and a gap for each `NaN`. */
function steps(heights) {
  const step = (height, index) => {
    if (Number.isNaN(height)) return "";
    return `${heights[index - 1] >= 0 ? "L" : "M"}${index} ${(1 - height).toFixed(4)}h1`;
  };
  return heights.map(step).join("");
}

function valueAxis(top) {
  return [0, 0.5, 1].map((part) => {
    const y = `${100 * (1 - part)}%`;
    return [
      svg("line", { x1: 0, x2: "100%", y1: y, y2: y }),
      svg("text", { x: -6, y, dy: 4, "text-anchor": "end" }, TICK_FORMAT.format(top * part)),
    ];
  });
}

function timeAxis(startMs, lengthMs) {
  return ["start", "middle", "end"].map((anchor, index) => {
    const text = new Date(startMs + (index * lengthMs) / 2).toLocaleTimeString("en-GB");
    return svg("text", { x: `${50 * index}%`, y: "100%", dy: 17, "text-anchor": anchor }, text);
  });
}

/** Returns the area of one interval. The style sheet shows its text while the pointer is on it. */
function hoverColumn(index, columns, text) {
  return svg(
    "g",
    { class: "interval" },
    svg("rect", { x: `${(100 * index) / columns}%`, width: `${100 / columns}%`, height: "100%" }),
    svg("text", { x: "100%", y: -6, "text-anchor": "end" }, text),
  );
}

/** Returns the same values as a table, for keyboards and screen readers. */
function values(points, intervalMs) {
  const cell = (format, line) => (point) =>
    line.value(point) === undefined ? muted("none") : format(line.value(point));
  const cells = CHARTS.flatMap(({ format, lines }) => lines.map((line) => [line.name, cell(format, line)]));
  return h(
    "details",
    {},
    h("summary", { class: "detail" }, `Values for each ${duration(intervalMs)}`),
    detail("Latencies are rounded up to a power of 2. A new leader of a region begins without values."),
    table(
      points.toReversed(),
      { key: (point) => point.start_ms },
      { From: (point) => timeOf(point.start_ms), ...Object.fromEntries(cells) },
    ),
  );
}
