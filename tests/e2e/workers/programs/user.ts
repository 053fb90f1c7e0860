// Uses the typed client. The test answers each line that this prints. user.py does the same.

import assert from "node:assert/strict";
import { createInterface } from "node:readline";
import { Client } from "afdg";
import * as fc from "fast-check";
import { Billing } from "./billing.js";
import { checkRelay } from "./models.js";
import { RELAYS } from "./relays.js";

const endpoints = process.argv.slice(2);
const answers = createInterface(process.stdin)[Symbol.asyncIterator]();

async function ask(what: string): Promise<string> {
  console.log(what);
  return (await answers.next()).value ?? assert.fail("the test has ended");
}

const token = await ask("token");
const client = new Client(endpoints, { token });

async function checkValues() {
  for (const { type, values } of RELAYS) {
    const samples = await fc.sample(values, { seed: 1, numRuns: 4 });
    await Promise.all(samples.map((value, key) => checkRelay(client, type.at(`${key}`), value)));
  }
}

async function checkRefusals() {
  const ann = Billing.at("ann");
  await assert.rejects(client.call(ann.note({ text: "" })), { reason: "EMPTY" });
  const stranger = new Client(endpoints, { token: "wrong" });
  await assert.rejects(stranger.call(ann.note({ text: "x" })), { reason: "NOT_AUTHENTICATED" });
}

async function checkPartialChanges() {
  const update = (change: object) => client.call(Billing.at("ann").update({ change }));
  await update({ name: "Ann", roles: ["admin"], phone: "5" });
  assert.deepEqual(await update({ name: "A" }), { name: "A", roles: ["admin"], phone: "5" });
  assert.deepEqual(await update({ roles: [], phone: null }), { name: "A", roles: [], phone: null });
}

async function checkSearches() {
  for (const [key, owed] of Object.entries({ a: "9.50", b: "1000", ab: "1E+3" })) {
    await client.call(Billing.at(key).owe({ owed, due: "2027-01-01T12:00:00+05:00" }));
  }
  const conditions = [
    ["debt.owed", ">", 100],
    ["debt.due", "=", new Date("2027-01-01T07:00:00Z")],
  ] as const;
  const find = async (keyPrefix: string) => {
    const keys = [];
    for await (const key of client.find(Billing, conditions, { keyPrefix })) keys.push(key);
    return keys.sort();
  };
  assert.deepEqual([await find(""), await find("a")], [["ab", "b"], ["ab"]]);
}

/** Each note arrives once, although the fault happens while notes are written. */
async function checkStream(fault: string) {
  const [agent, texts] = [Billing.at(fault), Array.from({ length: 40 }, (_, number) => `${number}`)];
  const note = (text: string) => client.call(agent.note({ text }), { timeoutMs: 120_000 });
  await note("first");
  const tokens = fault === "expire" ? [await ask("expiring token")] : [];
  const stream = new Client(endpoints, { token: () => tokens.pop() ?? token }).follow(agent.watch());
  const read: string[] = [];
  let written: Promise<unknown> | undefined;
  for await (const { value } of stream) {
    written ??= Promise.all([...texts.map(note), ask(fault)]).then(() => note("last"));
    if (read.push(value) === texts.length + 2) break;
  }
  await written;
  assert.deepEqual(read.toSorted(), [...texts, "first", "last"].sort());
  assert.deepEqual(await client.call(agent.getNotes()), { value: read });
}

await checkValues();
await checkRefusals();
await checkPartialChanges();
await checkSearches();
await checkStream("expire");
await checkStream("kill");
process.stdin.destroy();
