import assert from "node:assert/strict";
import test from "node:test";
import { setTimeout as delay } from "node:timers/promises";
import { agent, type Context, eventSourced, GridError, list, TestGrid, testGrid, value } from "afdg";
import { z } from "zod";
import wallet, { balance, Wallet } from "./fixtures/wallet.js";

// The grid would log each of these mistakes.
process.env.AFDG_LOG = "off";

const Script = agent("test.v1.Script", { run: { request: z.object({ size: z.int().min(0).default(0) }) } });
const orders = value("order/*", z.int());
const run = Script.at("s").run();
const add = Wallet.at("ann").add({ cents: 1 });

function scripted(t: test.TestContext, options = {}) {
  let current: (ctx: Context) => unknown;
  const script = Script.implement([balance, orders], { run: (ctx) => current(ctx) });
  const grid = testGrid(t, script, wallet, options);
  const execute = (code: typeof current) => {
    current = code;
    return grid.call(run);
  };
  return { grid, execute };
}

test("a mistake in a handler says what to write instead", async (t) => {
  const { grid, execute } = scripted(t);
  const cases: [(ctx: Context) => unknown, RegExp][] = [
    [() => delay(1), /test.v1.Script.run awaits something other than its context; .* ctx.run/],
    [(ctx) => ctx.run("a", () => ctx.set(balance, 1)), /has used its context inside an action/],
    [(ctx) => void ctx.call(add), /has returned while its operation 'call' was still open/],
    [async () => await add, /does not call it; pass it to ctx.call/],
    [(ctx) => ctx.call(Wallet.at("a").add({ cents: 0.5 })), /request of bank.v1.Wallet.add .* field 'cents'/],
    [(ctx) => ctx.set(balance, 0.5), /entity 'balance' can't be stored: .*, at .*mistakes.test.ts/],
    [(ctx) => ctx.set(value("other", z.int()), 1), /does not declare the entity 'other'/],
    [(ctx) => ctx.get(orders), /is a family; select a member with .at/],
    [(ctx) => ctx.get(list("balance", z.int()) as never), /expected the result of value\(\)/],
    [(ctx) => ctx.run("a", Promise.resolve() as never), /write ctx.run\(name, \(\) => work\(\)\)/],
    [
      async (ctx) => (await ctx.run("a", () => ({ go() {} }))).go(),
      /'go' of an action's result is not recorded/,
    ],
    [(ctx) => ctx.send(add, { delay: 5 } as never), /has no option 'delay'; the options are delayMs/],
    [(ctx) => ctx.sleep(Number.NaN), /a number of milliseconds from 0, not NaN/],
    [(ctx) => ctx.publish("t", z.object({}), {}), /to the option 'publishes'/],
    [(ctx) => ctx.run("a", () => grid.nowMs()), /has used its own test grid/],
  ];
  for (const [code, message] of cases) await assert.rejects(execute(code), { message });
  assert.deepEqual(await grid.items(Script.at("s"), balance), []);
});

test("a mistake in a declaration says what to write instead", () => {
  const apply = () => {};
  const cases: [() => unknown, RegExp][] = [
    [() => agent("my wallet", {}), /write one such as "bank.v1.Wallet"/],
    [() => agent("a.B", { get: { readonly: true } as never }), /a.B.get has no option 'readonly'/],
    [() => agent("a.B", { get: { request: { id: z.int() } as never } }), /request of a.B.get: .* z.object/],
    [() => Script.implement([], {} as never), /lacks the handler run\(ctx, request\)/],
    [() => Script.implement({ run() {} } as never, undefined as never), /begins with a list of declarations/],
    [() => Script.at(7 as never), /is a string, not 7/],
    [() => eventSourced({ state: z.object({ a: z.int() }), event: z.object({}), apply }), /pass initial/],
    [() => new TestGrid([Script as never]), /results of Type.implement/],
  ];
  for (const [declare, message] of cases) assert.throws(declare, { message });
});

test("the test gets the handler's own exception, or else the grid's error", async (t) => {
  const thrown = new RangeError("boom");
  const fail = () => Promise.reject(thrown);
  await assert.rejects(scripted(t).execute(fail), (error) => error === thrown);
  await assert.rejects(scripted(t, { rethrow: false }).execute(fail), (error) => {
    return error instanceof GridError && error.reason === "HANDLER_PANICKED" && /boom/.test(error.message);
  });
});

test("a huge or unprintable exception is still reported", async (t) => {
  const { execute } = scripted(t, { rethrow: false });
  const unprintable = Object.assign(new Error(), { message: Symbol() });
  const fail = (thrown: unknown) => execute(() => Promise.reject(thrown));
  await assert.rejects(fail(new Error(" ü".repeat(1e6))), { message: /Error: ü ü ü/ });
  await assert.rejects(fail(unprintable), { message: /a value that can't be printed/ });
});

test("an unreadable item can be read as an older type, and otherwise fails the turn", async (t) => {
  const { execute } = scripted(t);
  const asText = value("balance", z.string());
  await execute((ctx) => ctx.set(asText, "old"));
  await execute(async (ctx) => assert.equal(await ctx.get(balance).catch(() => ctx.get(asText)), "old"));
  await assert.rejects(
    execute((ctx) => ctx.get(balance)),
    (error) => error instanceof GridError && error.reason === "ITEM_UNREADABLE",
  );
});

test("running twice finds a handler that is not deterministic", async (t) => {
  const { execute } = scripted(t, { twice: true });
  let runs = 0;
  await assert.rejects(
    execute((ctx) => ctx.call(Wallet.at(`key-${runs++}`).add({ cents: 1 }))),
    /key-0.*key-1/s,
  );
});

test("a context stops working with its turn, and a grid with its test", async (t) => {
  const { grid, execute } = scripted(t);
  let kept: Context | undefined;
  await execute((ctx) => {
    kept = ctx;
  });
  assert.throws(() => kept?.set(balance, 1), /has ended, so its context no longer works/);
  await grid.close();
  await assert.rejects(grid.nowMs(), /the test grid is closed/);
});
