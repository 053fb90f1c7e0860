import assert from "node:assert/strict";
import { once } from "node:events";
import test from "node:test";
import { pack, unpack } from "../src/runtime/msgpack.js";
import { numbersOf } from "../src/runtime/random.js";
import { project, start, Worker } from "./project.js";

const AGENTS = `
import { agent, Refused, value } from "afdg";
import { z } from "zod";

const [a, b] = [value("a", z.object({ n: z.int() }).optional()), value("b", z.int().default(0))];
const Other = agent("test.v1.Other", { get: {} });
const methods = { fail: {}, forget: {}, catches: {}, order: {}, random: { response: z.object({ n: z.bigint() }) } };

function explode(): never {
  throw new RangeError("two\\nlines", { cause: new Error("deeper") });
}

export const all = [agent("test.v1.Main", methods).implement([a, b], {
  fail: () => explode(),
  forget() {
    void Promise.resolve().then(explode);
  },
  async catches(ctx) {
    const late = ctx.call(Other.at("x").get());
    await ctx.get(b);
    await ctx.get(b);
    await late.catch((error) => {
      if (!(error instanceof Refused)) throw error;
    });
  },
  async order(ctx) {
    const task = async (entity: typeof b) => ctx.get(entity).then(() => ctx.call(Other.at(entity.key).get()));
    await Promise.all([ctx.sleep(1), task(a as never), task(b)]);
  },
  random: (ctx) => ({ n: ctx.randomU64() }),
})];
export default agent("test.v1.Second", { get: {} }).implement([], { get() {} });
`;
const [FAIL, FORGET, CATCHES, ORDER, RANDOM] = [0, 1, 2, 3, 4] as const;
const EMPTY = pack({});
const MODULE = { "package.json": '{"type":"module"}' };

type Shape = Map<string, unknown>;

for (const [system, manifest] of Object.entries({
  "ES modules": MODULE,
  CommonJS: { "package.json": "{}" },
})) {
  test(`a worker in a project with ${system}`, async (t) => {
    const worker = new Worker(t, project(t, { ...manifest, "agents.ts": AGENTS }), "agents.ts");
    const outcome = async () => (await worker.next())[3] as [string, ...string[]];

    await t.test("hosts all exports, and lists the types that it only calls", async () => {
      const types = ((await worker.next())[1] as Shape).get("types") as Shape[];
      const listed = types.map((type) => `${type.get("name")} ${type.get("hosted") ?? false}`);
      assert.deepEqual(listed, ["test.v1.Main true", "test.v1.Second true", "test.v1.Other false"]);
    });

    await t.test("shows only the author's frames", async () => {
      worker.send(start(1, FAIL, EMPTY));
      const [kind, summary, trace] = await outcome();
      assert.deepEqual([kind, summary], ["exception", "RangeError: two lines, caused by Error: deeper"]);
      assert.match(trace ?? "", /^at explode \(.*agents.ts:10:9\)\nat .*fail \(.*agents.ts:14:15\)$/);
    });

    await t.test("charges an unhandled rejection to its turn", async () => {
      worker.send(start(2, RANDOM, EMPTY), start(3, FORGET, EMPTY), start(4, RANDOM, EMPTY));
      const [before, failed, after] = [await outcome(), await outcome(), await outcome()];
      assert.deepEqual([before[0], failed[0], after[0]], ["ok", "exception", "ok"]);
      assert.match(failed.join("\n"), /has not awaited a promise .* RangeError.*\nat explode/);
      // The first number of SplitMix64 with the seed 0.
      assert.deepEqual(unpack(after[1] as never), new Map([["n", 0xe220a8397b1dcdafn]]));
    });

    await t.test("draws the numbers of Rust from a seed with a secret", async () => {
      const seed = Buffer.from(`${"7".padStart(16, "0")}${"1".padStart(32, "0")}`, "hex");
      worker.send(start(90, RANDOM, EMPTY).with(6, seed) as never);
      assert.deepEqual(unpack((await outcome())[1] as never), new Map([["n", 0xcfa45ee51facee24n]]));
      const numbers = numbersOf(seed);
      const drawn = Array.from({ length: 17 }, () => numbers.next().value);
      assert.deepEqual(drawn.slice(15), [0x293a2c62586a91f7n, 0x0f57f29be26c1310n]);
    });

    await t.test("lets a handler catch a refusal in a later round", async () => {
      worker.send(start(5, CATCHES, EMPTY, [null, null]));
      assert.equal((await worker.next())[0], "round");
      worker.send(["results", 5, [[false, [9, "NO", "no", {}, false]]], null]);
      assert.equal((await outcome())[0], "ok");
    });

    await t.test("orders calls alike with any prefetched values, and waits last", async () => {
      for (const [index, values] of [[], [null, false], [false, null], [null, null]].entries()) {
        const run = 10 + index;
        const rounds = [];
        worker.send(start(run, ORDER, EMPTY, values));
        for (let message = await worker.next(); message[0] === "round"; message = await worker.next()) {
          const operations = message[2] as [string, unknown, string][];
          rounds.push(operations.map(([name, , key]) => `${name} ${key}`).join());
          worker.send([
            "results",
            run,
            operations.map(([name]) => [true, name === "call" ? EMPTY : null]),
            null,
          ]);
        }
        assert.deepEqual(rounds.slice(-2), ["call a,call b", "wait_first 1"]);
      }
    });

    await t.test("checks items", async () => {
      const items = [pack({ n: 1, old: 2 }), pack({ n: "1" })];
      worker.send(["check", 1, 0, "item", 0, items[0]], ["check", 2, 0, "item", 0, items[1]], ["ping"]);
      assert.deepEqual(await worker.next(), ["checked", 1, null, ["old"], null]);
      assert.deepEqual(await worker.next(), [
        "checked",
        2,
        `field 'n': expected an integer, found "1"`,
        [],
        null,
      ]);
      assert.deepEqual(await worker.next(), ["pong"]);
    });

    await t.test("exits when its socket closes", async () => {
      worker.socket.end();
      assert.deepEqual(await once(worker.process, "exit"), [0, null]);
    });
  });
}

test("a file that can't be loaded is explained", async (t) => {
  const cases: [string, string, string[], RegExp][] = [
    ["a.ts", "enum A {}", ["zod"], /run `npm install tsx`/],
    ["a.ts", "const a: = 1;", ["tsx"], /a.ts:1:9/],
    ["a.js", 'import "zod";', [], /Cannot find package 'zod'/],
    ["a.js", "\nnull.a;", [], /TypeError.*\n +at .*a.js:2/],
  ];
  for (const [file, text, packages, message] of cases) {
    const worker = new Worker(t, project(t, { ...MODULE, [file]: text }, packages), file);
    const [name, explanation] = await worker.next();
    assert.equal(name, "failed");
    assert.match(String(explanation), message);
  }
});
