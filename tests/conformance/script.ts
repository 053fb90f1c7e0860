// The TypeScript agents of the conformance suite.

import { agent, type Context, Refused, TopicRecord, Updates, value } from "afdg";
import { z } from "zod";
import { Sample as GeneratedSample, Line, Note, Report } from "./declarations.js";
import { amount, count, items, ledger, lines, report } from "./interpreter.js";

const letter = process.env.CONFORMANCE_TYPESCRIPT ?? "C";
// The generated declaration has a number here.
const Sample = GeneratedSample.extend({ huge: z.bigint() });
const sample = value("sample", Sample);
const run = { request: z.object({ steps: z.string() }), response: Report };
const declared = [count, amount, ledger, items];

async function runScript(ctx: Context, { steps }: { steps: string }) {
  return { results: await report(ctx, steps) };
}

function textOf(bytes: Uint8Array | null | undefined): string | null {
  return bytes ? new TextDecoder().decode(bytes) : null;
}

export const holding = agent(`conformance.v1.Holding${letter}`, {
  run,
  read: { ...run, readOnly: true },
  transact: { ...run, transaction: true },
  snapshot: { ...run, readOnly: true, transaction: true },
  store: { request: z.object({ sample: Sample }) },
  load: { response: Sample, readOnly: true },
  watch: { request: z.object({ mode: z.string() }), response: Line, stream: true },
  onNote: { request: Note, subscribe: { topic: "records" } },
  onRecord: { request: TopicRecord, subscribe: { topic: "records" } },
}).implement(
  [sample, lines, ...declared],
  {
    run: runScript,
    read: runScript,
    transact: runScript,
    snapshot: runScript,
    async store(ctx, request) {
      ctx.set(sample, request.sample);
    },
    async load(ctx) {
      const stored = await ctx.get(sample);
      if (stored === undefined) throw new Refused("EMPTY", "there is no sample");
      return stored;
    },
    async watch(ctx, { mode }, cursor) {
      const last = await ctx.get(count);
      if (mode === "latest") return Updates.latest({ text: String(last) });
      if (mode === "follow") {
        const unit = ctx.metadata("unit") ?? "";
        const updates = await ctx.follow(lines, (text) => ({ text: text + unit }));
        return last > 0 ? updates.end() : updates;
      }
      const next = Number(cursor ?? 0) + 1;
      const updates = new Updates<{ text: string }>().push(next, { text: String(next) });
      return next >= last ? updates.end() : updates;
    },
    async onNote(ctx, { text }) {
      const at = ctx.record;
      ctx.push(items.at("received"), [text, at ? [at.topic, at.partition, at.offset, at.timeMs] : null]);
    },
    async onRecord(ctx, record) {
      const message = record.headers.find(({ name }) => name === "afdg-message")?.value;
      ctx.push(items.at("received"), [textOf(message), textOf(record.value)]);
    },
  },
  { sendAttemptsMax: 2, sendRetryMsMin: 10, topics: [{ name: "records", partitions: 1 }], publishes: [Note] },
);

export const releasing = agent(`conformance.v1.Releasing${letter}`, { run }).implement(
  declared,
  { run: runScript },
  { releaseWhileWaiting: true, publishes: [Note] },
);

export const reentrant = agent(`conformance.v1.Reentrant${letter}`, { run }).implement(
  declared,
  { run: runScript },
  { reentrant: true },
);
