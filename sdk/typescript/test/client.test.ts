import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import test from "node:test";
import { setTimeout as delay } from "node:timers/promises";
import { Client } from "afdg";
import type { z } from "zod";
import { findProgram } from "../src/program.js";
import { type Everything, Shop } from "./fixtures/shop.js";
import { Wallet } from "./fixtures/wallet.js";
import { PACKAGE, project } from "./project.js";

/** Starts `afdg dev` in a project without `"type": "module"`, and returns the address of its HTTP port. */
async function dev(t: test.TestContext): Promise<string> {
  let stop: (() => Promise<unknown>) | undefined;
  t.after(() => stop?.());
  const fixture = (name: string) => readFileSync(join(PACKAGE, "test/fixtures", name), "utf8");
  const all = 'export { shop } from "./shop.js";\nexport { default } from "./wallet.js";\n';
  const cwd = project(t, { "all.ts": all, "shop.ts": fixture("shop.ts"), "wallet.ts": fixture("wallet.ts") });
  const flags = ["--listen", "127.0.0.1:0", "--workers", "1", "--ready-file", "ready.json"];
  const env = { PATH: process.env.PATH, AFDG_NODE: process.execPath };
  const grid = spawn(findProgram(), ["dev", "all.ts", ...flags], {
    cwd,
    env,
    stdio: ["ignore", "ignore", "pipe"],
  });
  const exited = once(grid, "exit");
  stop = () => (grid.kill("SIGTERM") ? exited : Promise.resolve());
  let log = "";
  grid.stderr.on("data", (chunk) => (log += chunk));
  while (!existsSync(join(cwd, "ready.json"))) {
    assert.equal(grid.exitCode ?? grid.signalCode, null, log);
    await delay(20);
  }
  return JSON.parse(readFileSync(join(cwd, "ready.json"), "utf8")).http;
}

async function first<T>(messages: AsyncIterable<T>): Promise<T> {
  for await (const message of messages) return message;
  throw new Error("the stream has ended without a message");
}

test("the client on a development grid", { timeout: 120_000 }, async (t) => {
  const client = new Client(await dev(t), { metadata: { till: "3" } });

  await t.test("sends and receives every kind of value", async () => {
    const full: z.infer<typeof Everything> = {
      count: -Number.MAX_SAFE_INTEGER,
      big_id: 2n ** 63n - 1n,
      ratio: Number.NaN,
      userID: "é\u2028😀",
      isNew: false,
      note: "",
      parent: 0,
      at: new Date(-1234),
      blob: Uint8Array.of(0, 251, 255),
      color: "green",
      tags: new Set(["b", "a"]),
      prices: new Map([[-1, 2]]),
      flags: JSON.parse('{"__proto__":true}'),
      extra: { list: [1, 2.5, null, "a"] },
      pay: { by: "card", number: "4" },
    };
    assert.deepEqual(await client.call(Shop.at("a").echo(full)), full);
    const { isNew, note, ...rest } = full;
    const sparse = { ...rest, count: 0, parent: null, extra: null, pay: { by: "bank-transfer" as const } };
    const echoed = await client.call(Shop.at("a").echo(sparse), { maxStalenessMs: 5000 });
    assert.deepEqual(echoed, { ...sparse, isNew: true });
  });

  await t.test("calls once for each idempotency key", async () => {
    const write = Shop.at("zoë 100%/+").write({ text: "a" });
    for (const _ of [1, 2]) {
      assert.deepEqual(await client.call(write, { idempotencyKey: "k" }), { text: "zoë 100%/+ 1 3" });
    }
    assert.deepEqual(await client.call(write, { metadata: { till: "4" } }), { text: "zoë 100%/+ 2 4" });
    await client.call(Wallet.at("ann").add({ cents: 50 }));
    assert.deepEqual(await client.call(Wallet.at("ann").give({ to: ["b", "e"], cents: 20 })), { cents: 10 });
  });

  await t.test("tells refusals from errors of the grid", async () => {
    const refusal = { name: "Refused", reason: "EMPTY", code: "UNAVAILABLE", metadata: { min: "1" } };
    await assert.rejects(client.call(Shop.at("b").write({ text: "" })), { ...refusal, outcome: "refused" });
    const panic = { name: "GridError", reason: "HANDLER_PANICKED", message: /RangeError: out of stock/ };
    await assert.rejects(client.call(Shop.at("b").crash()), panic);
  });

  await t.test("sends, completes promises and attaches", async () => {
    const [payer, refuser] = [Shop.at("c/ü"), Shop.at("d")];
    const messageId = await client.send(payer.buy(), { delayMs: 1 });
    const { text: id } = await first(client.follow(payer.watch()));
    await assert.rejects(client.complete(id, { cents: "5" }), { reason: "REQUEST_MALFORMED" });
    await client.complete(id, { cents: 5 });
    assert.deepEqual(await client.attach(payer.buy, { messageId }), { text: "paid 5" });
    await client.send(refuser.buy(), { idempotencyKey: "buy" });
    await client.reject((await first(client.follow(refuser.watch()))).text, "no");
    assert.deepEqual(await client.attach(refuser.buy, { idempotencyKey: "buy" }), { text: "rejected" });
  });

  await t.test("follows a stream from its cursor to its end", async () => {
    const shop = Shop.at("e");
    await client.call(shop.write({ text: "one" }));
    const follower = client.follow(shop.watch({ prefix: "&é +" }));
    assert.deepEqual(await first(follower), { text: "&é +one" });
    assert.match(follower.cursor ?? "", /^0\.list-[0-9a-f]+$/);
    await client.call(shop.write({ text: "two" }));
    const texts = [];
    for await (const { text } of follower) {
      if (texts.push(text) === 1) await client.call(shop.write({ text: "bye" }));
    }
    assert.deepEqual(texts, ["&é +two", "&é +bye"]);
    await assert.rejects(first(client.follow(shop.watch(), { cursor: "9" })), {
      reason: "CURSOR_OUT_OF_RANGE",
    });
    const idle = client.follow(Shop.at("f").watch(), { signal: AbortSignal.timeout(200) });
    await assert.rejects(first(idle), { name: "TimeoutError" });
  });
});
