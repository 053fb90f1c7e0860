// Measures a worker's CPU time per counter update: `npm run build && npx tsx test/benchmark.ts`.

import assert from "node:assert/strict";
import { pack, unpack } from "../src/runtime/msgpack.js";
import { project, start, Worker } from "./project.js";

const COUNTER = `
import { agent, value } from "afdg";
import { z } from "zod";

const Amount = z.object({ amount: z.int() });
const count = value("count", z.int().default(0));
const methods = { add: { request: Amount, response: Amount }, cpu: { response: Amount } };

export default agent("bench.v1.Counter", methods).implement([count], {
  async add(ctx, request) {
    const amount = (await ctx.get(count)) + request.amount;
    ctx.set(count, amount);
    return { amount };
  },
  cpu: () => ({ amount: process.cpuUsage().user + process.cpuUsage().system }),
});
`;
const FRAMES = 5000;

const cleanUps: (() => unknown)[] = [];
const scope = { after: (cleanUp: () => unknown) => cleanUps.unshift(cleanUp) };
const folder = project(scope, { "package.json": '{"type":"module"}', "counter.ts": COUNTER });
const began = performance.now();
const worker = new Worker(scope, folder, "counter.ts");
assert.equal((await worker.next())[0], "hello");
console.log(
  `start: ${Math.round(performance.now() - began)} ms, ${Math.round((await cpuUs()) / 1000)} ms of CPU`,
);

let run = 0;
await update(32);
for (const perFrame of [32, 1]) {
  const before = await cpuUs();
  await update(perFrame);
  console.log(`${perFrame} per frame: ${(((await cpuUs()) - before) / FRAMES / perFrame).toFixed(1)} µs`);
}
for (const cleanUp of cleanUps) cleanUp();

async function update(perFrame: number): Promise<void> {
  const [request, values] = [pack({ amount: 1 }), [pack(1000)]];
  for (let frame = 0; frame < FRAMES; frame++) {
    worker.send(...Array.from({ length: perFrame }, () => start(++run, 0, request, values)));
    for (let ended = 0; ended < perFrame; ended++) assert.equal((await worker.next())[0], "end");
  }
}

async function cpuUs(): Promise<number> {
  worker.send(start(0, 1, pack({})));
  const [, payload] = (await worker.next())[3] as [string, Uint8Array];
  return (unpack(payload) as Map<string, number>).get("amount") as number;
}
