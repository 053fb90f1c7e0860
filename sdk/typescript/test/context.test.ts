import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import test from "node:test";
import {
  agent,
  type Context,
  eventSourced,
  list,
  namedPromise,
  promise,
  Refused,
  TopicRecord,
  testGrid,
  Updates,
  value,
} from "afdg";
import { z } from "zod";
import wallet, { balance, Wallet } from "./fixtures/wallet.js";

const START_MS = Date.UTC(2024, 0, 1);
const Answer = z.object({ value: z.unknown() });
const Probe = agent("test.v1.Probe", {
  run: { response: Answer },
  note: { request: z.object({ text: z.string() }) },
});
const notes = list("notes", z.string());
const orders = value("order/*", z.object({ at: z.date() }));
const paid = promise("paid", z.object({ cents: z.bigint() }));
const cancelled = namedPromise("cancelled", z.string());
const probe = Probe.at("p");

/** Returns a grid whose method `run` has this code. */
function probeGrid(
  t: test.TestContext,
  code: (ctx: Context) => Promise<unknown>,
  releaseWhileWaiting = false,
) {
  const implementation = Probe.implement(
    [balance, notes, orders, paid],
    {
      run: async (ctx) => ({ value: (await code(ctx)) ?? null }),
      async note(ctx, { text }) {
        ctx.push(notes, text);
        if (text === "cancel") await ctx.complete(cancelled, "ill");
      },
    },
    { releaseWhileWaiting },
  );
  return testGrid(t, implementation, wallet, { twice: true });
}

test("the wallet gives, and a refusal changes nothing", async (t) => {
  const grid = testGrid(t, wallet, { twice: true });
  await grid.call(Wallet.at("ann").add({ cents: 2 ** 40 }));
  const left = await grid.call(Wallet.at("ann").give({ to: ["bob", "eve"], cents: 2 ** 38 }));
  assert.deepEqual(left, { cents: 2 ** 39 });
  await assert.rejects(grid.call(Wallet.at("bob").add({ cents: -(2 ** 39) })), (error) => {
    return error instanceof Refused && error.reason === "SHORT" && error.code === "FAILED_PRECONDITION";
  });
  assert.deepEqual(await grid.items(Wallet.at("bob"), balance), [2 ** 38]);
});

test("a turn reads its own changes", async (t) => {
  const grid = probeGrid(t, async (ctx) => {
    const before = ctx.get(balance);
    ctx.set(balance, 5);
    assert.deepEqual(await Promise.all([before, ctx.get(balance)]), [0, 5]);
    for (const text of "abcd") ctx.push(notes, text);
    ctx.setItem(notes, 1, "B");
    ctx.truncate(notes, 3);
    assert.deepEqual([await ctx.range(notes, 1), await ctx.length(notes)], [["B", "c"], 3]);
    assert.deepEqual([await ctx.item(notes, 0), await ctx.item(notes, 3)], ["a", undefined]);
    for (const id of [1, 2]) ctx.set(orders.at(id), { at: ctx.now() });
    assert.deepEqual(await ctx.get(orders.at(1)), { at: new Date(START_MS) });
    assert.deepEqual(await ctx.entitiesPage("order/", { limit: 1 }), { keys: ["order/1"], next: "order/1" });
    ctx.clear(orders.at(1));
    const keys = await ctx.entities();
    ctx.deleteSelf();
    return [keys, await ctx.get(balance)];
  });
  assert.deepEqual((await grid.call(probe.run())).value, [["balance", "notes", "order/2"], 0]);
});

test("a handler knows the claims of its client", async (t) => {
  const grid = probeGrid(t, async (ctx) => ["org", "role", "team"].map((name) => ctx.claims(name)));
  await grid.setCaller("jwt:ann");
  await grid.setClaims({ org: "acme", role: ["editor", "viewer"] });
  assert.deepEqual((await grid.call(probe.run())).value, [["acme"], ["editor", "viewer"], []]);
});

test("a handler knows its agent and its client", async (t) => {
  const grid = probeGrid(t, async (ctx) => [ctx.agent, ctx.caller, ctx.metadata("Shop"), ctx.random()]);
  await grid.setCaller("jwt:ann", { shop: "berlin" });
  await grid.setSeed(7);
  const [name, caller, shop, random] = (await grid.call(probe.run())).value as [
    string,
    string,
    string,
    number,
  ];
  assert.deepEqual([name, caller, shop], ["test.v1.Probe/p", "jwt:ann", "berlin"]);
  assert.ok(random > 0 && random < 1);
});

test("sends and schedules arrive when they are due", async (t) => {
  const grid = probeGrid(t, async (ctx) => {
    ctx.sendNamed("never", probe.note({ text: "never" }), { delayMs: 10 });
    ctx.cancelSend("never");
    ctx.schedule("tick", probe.note({ text: "tick" }), { everyMs: 1000, until: new Date(START_MS + 2000) });
    ctx.schedule("daily", probe.note({ text: "daily" }), { cron: "0 9 * * *", zone: "UTC", missed: "skip" });
    ctx.send(Wallet.at("ann").add({ cents: -1 }));
    return await ctx.send(probe.note({ text: "late" }), { delayMs: 1500 }).id();
  });
  assert.match(String((await grid.call(probe.run())).value), /^[0-9a-f-]{36}$/);
  const [failed] = await grid.takeFailedSends();
  assert.deepEqual([failed?.agent, failed?.error.reason], ["bank.v1.Wallet/ann", "SHORT"]);
  assert.deepEqual([await grid.sendsWaiting(), await grid.takeRefusedSends()], [1, []]);
  await grid.advance(5000);
  assert.deepEqual(await grid.items(probe, notes), ["tick", "late", "tick"]);
  assert.deepEqual(await grid.schedules(probe), [{ name: "daily", dueMs: START_MS + 9 * 3_600_000 }]);
  await grid.setNow(new Date(START_MS + 9 * 3_600_000));
  await grid.deliverDue();
  assert.deepEqual(
    [(await grid.items(probe, notes))[3], await grid.nowMs()],
    ["daily", START_MS + 9 * 3_600_000],
  );
});

test("actions are retried, aborted and typed", async (t) => {
  const keys = new Set<string>();
  let aborted: unknown;
  const grid = probeGrid(t, async (ctx) => {
    const flaky = async (key: string, { attempt }: { attempt: number }) => {
      keys.add(key);
      await new Promise((resolve) => setTimeout(resolve));
      if (attempt < 2) throw new Refused("BUSY", "try again");
      return { attempt };
    };
    assert.deepEqual(await ctx.run("flaky", flaky, { attempts: 3 }), { attempt: 2 });
    assert.deepEqual([...keys], [await ctx.idempotencyKey("flaky")]);
    const values = [ctx.run("void", () => {}), ctx.run("null", () => null, { record: false })];
    assert.deepEqual(await Promise.all(values), [undefined, null]);
    assert.deepEqual(await ctx.run("typed", () => new Date(5), { result: z.date() }), new Date(5));
    const trace = new AsyncLocalStorage<string>();
    assert.equal(await trace.run("span", () => ctx.run("traced", () => trace.getStore())), "span");
    const hang = (_: string, { signal }: { signal: AbortSignal }) =>
      new Promise(() => signal.addEventListener("abort", () => (aborted = signal.reason.name)));
    await assert.rejects(ctx.run("slow", hang, { timeoutMs: 20 }), { reason: "ACTION_TIMED_OUT" });
    const broken = ctx.run("broken", () => JSON.parse("{"));
    await assert.rejects(broken, { reason: "ACTION_FAILED", code: "ABORTED", message: /SyntaxError/ });
  });
  await grid.call(probe.run());
  assert.equal(aborted, "TimeoutError");
});

test("a workflow waits for the first of its promises", async (t) => {
  const workflow = async (ctx: Context) => {
    const payment = await ctx.promise(paid);
    await ctx.sleep(1000);
    const first = await ctx.waitForFirst({ payment, cancelled }, 5000);
    if (first?.name === "payment") return `${first.value.cents} after ${ctx.nowMs - START_MS} ms`;
    const seen = [first?.value, await ctx.peek(cancelled), await ctx.reject(cancelled, "too late")];
    ctx.reset(cancelled);
    return [...seen, (await ctx.close(payment)) ?? (await ctx.waitFor(cancelled, 0)) ?? "nothing"];
  };
  const grid = probeGrid(t, workflow, true);
  const [first, second] = [await grid.start(probe.run()), await grid.start(Probe.at("q").run())];
  await grid.advance(2000);
  assert.equal(await first.result(), undefined);
  const [id = ""] = await grid.openPromises({ label: "paid", agent: probe });
  await assert.rejects(grid.complete(id, { cents: "many" }), {
    message: /field 'cents': expected an integer/,
  });
  await grid.complete(id, { cents: 2n ** 60n + 1n });
  assert.deepEqual(await first.result(), { value: "1152921504606846977 after 2000 ms" });
  await grid.call(Probe.at("q").note({ text: "cancel" }));
  assert.deepEqual(await second.result(), { value: ["ill", "ill", false, "nothing"] });
});

test("a plain promise can be rejected", async (t) => {
  const grid = probeGrid(t, async (ctx) => ctx.wait(await ctx.promise(), 1000));
  const started = await grid.start(probe.run());
  await grid.reject((await grid.openPromises())[0] ?? "", "no");
  await assert.rejects(started.result(), { reason: "PROMISE_REJECTED" });
});

test("a plain wait closes its promise at the timeout", async (t) => {
  for (const type of [undefined, paid]) {
    const grid = probeGrid(t, async (ctx) => {
      await assert.rejects(ctx.wait(await ctx.promise(type), 1000), { reason: "PROMISE_TIMED_OUT" });
      await ctx.sleep(1000);
    });
    await grid.start(probe.run());
    assert.equal((await grid.openPromises()).length, 1);
    await grid.advance(1500);
    assert.deepEqual(await grid.openPromises(), []);
  }
});

const Change = z
  .discriminatedUnion("type", [
    z.object({ type: z.literal("deposited"), cents: z.int().default(1) }),
    z.object({ type: z.literal("closed") }),
  ])
  .meta({ title: "Change" });
const Account = z.object({ cents: z.int().default(0) });
const account = eventSourced({
  state: Account,
  event: Change,
  topic: "changes",
  apply(state, event) {
    state.cents = event.type === "deposited" ? state.cents + event.cents : 0;
  },
});
const Ledger = agent("test.v1.Ledger", {
  change: { request: z.object({ changes: z.array(Change) }), response: Account },
  compact: { response: z.object({ before: z.int(), last: Change }) },
  watch: { response: Account, stream: true },
});
const ledger = Ledger.implement([account], {
  async change(ctx, { changes }) {
    await Promise.all(changes.map((change) => ctx.emit(account, change)));
    return await ctx.state(account);
  },
  async compact(ctx) {
    const before = await ctx.eventCount(account);
    const [last] = await ctx.events(account, before - 1);
    await ctx.restart(account, { type: "deposited", cents: (await ctx.state(account)).cents });
    return { before, last: last?.event ?? { type: "closed" } };
  },
  watch: async (ctx) => Updates.latest(await ctx.state(account)),
});

test("events of a union are folded, published and restarted", async (t) => {
  const grid = testGrid(t, ledger, { twice: true });
  const ann = Ledger.at("ann");
  await grid.given(ann, account, [{ type: "closed" }, ...Array(300).fill({ type: "deposited" })]);
  const stream = await grid.follow(ann.watch());
  assert.deepEqual([await stream.fetch(), await stream.fetch()], [[{ cents: 300 }], []]);
  const changes = [10, 20].map((cents) => ({ type: "deposited" as const, cents }));
  assert.deepEqual(await grid.call(ann.change({ changes })), { cents: 330 });
  assert.deepEqual(
    [await grid.published("changes", Change), await stream.fetch()],
    [changes, [{ cents: 330 }]],
  );
  assert.deepEqual(await grid.call(ann.compact()), { before: 303, last: changes[1] });
  assert.deepEqual(await grid.events(ann, account), [
    { timeMs: START_MS, event: { type: "deposited", cents: 330 } },
  ]);
});

const Sale = z.object({ item: z.string() }).meta({ title: "Sale" });
const Feed = agent("test.v1.Feed", {
  onSale: { request: Sale, subscribe: { topic: "sales" } },
  onRaw: { request: TopicRecord, subscribe: { topic: "raw" } },
  watch: { response: z.object({ text: z.string() }), stream: true },
  count: { response: z.object({ text: z.string() }), stream: true },
});
const feed = Feed.implement(
  [notes],
  {
    onSale(ctx, sale) {
      ctx.push(notes, `${sale.item} at ${ctx.record?.topic}/${ctx.record?.offset}`);
      ctx.publish("out", Sale, sale);
      ctx.publishJson("out", { at: new Date(0) }, { key: "json" });
      ctx.publishBytes("out", "text");
      ctx.publishTombstone("out", "json");
    },
    onRaw: (ctx, { timeMs, value, headers }) => ctx.push(notes, `${timeMs} ${value} ${headers[0]?.name}`),
    watch: async (ctx) => (await ctx.follow(notes, (text, index) => ({ text: `${index}: ${text}` }))).end(),
    count: (_ctx, _request, cursor) =>
      new Updates<{ text: string }>().push(`${cursor}+`, { text: "next" }).end(),
  },
  { publishes: [Sale], topics: [{ name: "out" }] },
);

test("records are received, published and streamed", async (t) => {
  const grid = testGrid(t, feed, { twice: true });
  await grid.publish("sales", Sale, { item: "vase" }, { key: "ann" });
  await grid.publishBytes("raw", Uint8Array.of(7), { key: "ann", headers: { trace: "1" } });
  assert.deepEqual(await grid.takeFailedSends(), []);
  assert.deepEqual(await grid.published("out", Sale), [{ item: "vase" }]);
  const text = (bytes?: Uint8Array) => bytes && Buffer.from(bytes).toString();
  const records = (await grid.records("out")).slice(1).map(({ key, value }) => `${text(key)} ${text(value)}`);
  assert.deepEqual(records, ['json {"at":"1970-01-01T00:00:00.000Z"}', "ann text", "json undefined"]);
  const stream = await grid.follow(Feed.at("ann").watch());
  assert.deepEqual(await stream.fetch(), [
    { text: "0: vase at sales/0" },
    { text: `1: ${START_MS} 7 trace` },
  ]);
  assert.deepEqual([stream.cursor, stream.hasEnded], ["1", true]);
  const counted = await grid.follow(Feed.at("ann").count(), { cursor: "5" });
  assert.deepEqual([await counted.fetch(), counted.cursor], [[{ text: "next" }], "5+"]);
});

test("the newest version runs, also under fake timers", async (t) => {
  t.mock.timers.enable();
  const [one, two] = [1, 2].map((version) =>
    Probe.implement([], { run: () => ({ value: version }), note() {} }, { version }),
  );
  assert.ok(one && two);
  assert.deepEqual(await testGrid(t, two, one).call(probe.run()), { value: 2 });
});
