// Agents that ask a language model, and sessions that expire. writers.py and writers.rs have the same.

import { createInterface } from "node:readline";
import { Readable } from "node:stream";
import { type Action, agent, list, output } from "afdg";
import { z } from "zod";

const Text = z.object({ value: z.string() });
const tokens = output("tokens", z.string());
const notes = list("notes", z.string());

function ask(url: string): Action<string> {
  return async (_, { signal, emit }) => {
    const [{ body }, words] = [await fetch(url, { signal }), [] as string[]];
    for await (const word of createInterface(Readable.from(body ?? []))) {
      if (word === "END") return words.join(" ");
      emit(tokens, word === "HUGE" ? word.repeat(100_000) : word);
      words.push(word);
    }
    throw new Error("the answer is incomplete");
  };
}

export const writer = agent("typescript.v1.Writer", {
  write: {
    request: z.object({
      url: z.string(),
      limit: z.string().default(""),
      timeoutMs: z.int().default(60_000),
      copies: z.int().default(1),
    }),
    response: Text,
  },
  watch: { response: z.object({ text: z.string(), isFirst: z.boolean() }), stream: true },
}).implement([tokens], {
  async write(ctx, { url, limit, timeoutMs, copies }) {
    const options = { attempts: 2, timeoutMs, limit: limit || undefined };
    const texts = Array.from({ length: copies }, (_, n) => ctx.run(`ask-${n}`, ask(url), options));
    return { value: (await Promise.all(texts))[0] ?? "" };
  },
  watch: (ctx) => ctx.follow(tokens, ({ value, isFirst }) => ({ text: value, isFirst })),
});

export const session = agent("typescript.v1.Session", {
  add: { request: z.object({ text: z.string(), waitMs: z.int().default(0) }) },
  get: { response: Text, readOnly: true },
}).implement(
  [notes],
  {
    async add(ctx, { text, waitMs }) {
      ctx.push(notes, text);
      if (waitMs) await ctx.sleep(waitMs);
    },
    get: async (ctx) => ({ value: (await ctx.range(notes)).join(" ") }),
  },
  { expireAfterMs: 3_000, releaseWhileWaiting: true },
);
