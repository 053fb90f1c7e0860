import assert from "node:assert/strict";
import test from "node:test";
import { agent, output, TestGrid, testGrid } from "afdg";
import { z } from "zod";

const numbers = output("numbers", z.int());
const Emitter = agent("test.v1.Emitter", {
  run: { request: z.object({ value: z.number(), limit: z.string() }) },
});
const emitter = (options = {}) =>
  Emitter.implement(
    [numbers],
    { run: (ctx, { value, limit }) => ctx.run("emit", (_, { emit }) => emit(numbers, value), { limit }) },
    options,
  );

test("an action emits only values of the type, and needs the name of its limit", async (t) => {
  const grid = testGrid(t, emitter());
  const run = (value: number, limit: string) => grid.call(Emitter.at("a").run({ value, limit }));
  await run(1, "model");
  await assert.rejects(run(1.5, "model"), { reason: "CHUNK_INVALID", message: /a chunk of 'numbers'/ });
  await assert.rejects(run(1, ""), { reason: "LIMIT_INVALID" });
});

test("an expiry needs at least a second", async () => {
  for (const expireAfterMs of [0, 500, -1, "30d"]) {
    await assert.rejects(async () => {
      const grid = new TestGrid([emitter({ expireAfterMs })]);
      await grid.call(Emitter.at("a").run({ value: 1, limit: "model" })).finally(() => grid.close());
    }, /expire_after|expireAfterMs/);
  }
});
