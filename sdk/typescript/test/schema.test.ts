import assert from "node:assert/strict";
import test from "node:test";
import { z } from "zod";
import * as mini from "zod/mini";
import { Messages } from "../src/runtime/messages.js";
import { pack, unpack } from "../src/runtime/msgpack.js";
import { compile } from "../src/schema/compile.js";
import { fromJson, toJson } from "../src/schema/json.js";
import { read } from "../src/schema/read.js";
import type { Schema } from "../src/schema/type.js";
import { write } from "../src/schema/write.js";

const typeOf = (schema: Schema) => compile(schema, "it");
const store = (schema: Schema, value: unknown) => pack(write(typeOf(schema), value, "item"));
const load = (schema: Schema, bytes: Uint8Array) => read(typeOf(schema), unpack(bytes), "item");
const hex = (bytes: Uint8Array) => Buffer.from(bytes).toString("hex");

const Tree = z.object({
  name: z.string(),
  get children() {
    return z.array(Tree);
  },
});
const Change = z.discriminatedUnion("type", [
  z.object({ type: z.literal("paid"), cents: z.int() }),
  z.object({ type: z.literal("order.closed") }),
]);

test("values come back as they were stored", () => {
  const limits = [0, 5, 7, 8, 15, 16, 31, 32, 52].flatMap((bits) => [
    2 ** bits - 1,
    2 ** bits,
    2 ** bits + 1,
  ]);
  const sizes = [0, 12, 15, 16, 24, 25, 31, 32, 255, 256, 65_535, 65_536];
  const cases: [Schema, unknown][] = [
    [z.array(z.int()), [...limits, ...limits.map((limit) => -limit - 1), Number.MAX_SAFE_INTEGER]],
    [z.array(z.bigint()), [0n, -5n, 2n ** 53n + 1n, -(2n ** 63n), 2n ** 64n - 1n]],
    [z.array(z.number().or(z.nan())), [-0, 0.1, 1e300, Number.NaN, -Infinity]],
    [z.array(z.string()), ["\ufeffmark", ...sizes.flatMap((size) => ["a".repeat(size), "é😀".repeat(size)])]],
    [z.array(z.instanceof(Uint8Array)), sizes.map((size) => new Uint8Array(size).fill(200))],
    [z.array(z.array(z.boolean())), sizes.map((size) => Array(size).fill(true))],
    [z.tuple([z.date(), z.iso.datetime()]), [new Date(1234), "2024-01-01T00:00:00.123456789Z"]],
    [z.map(z.bigint(), z.set(z.enum(["a", "b"]))), new Map([[2n ** 60n, new Set(["b", "a"])]])],
    [z.record(z.int(), z.string().nullable()), { 1: "a", "-2": null }],
    [z.array(z.union([z.int(), z.string(), Change])), [1, "a", { type: "paid", cents: 2 }]],
    [z.json(), { a: [1, 2.5, null, { b: "c" }] }],
    [z.looseObject({ a: z.int() }), { a: 1, b: [2] }],
    [Tree, { name: "a", children: [{ name: "b", children: [] }] }],
    [mini.object({ a: mini.optional(mini.int()), b: mini.int() }), { b: 1 }],
  ];
  for (const [schema, value] of cases) assert.deepEqual(load(schema, store(schema, value)), value);
});

test("numbers are stored as their schemas say", () => {
  assert.equal(hex(store(z.int(), 2 ** 40)), "cf0000010000000000");
  assert.equal(hex(store(z.number().int(), -(2 ** 40))), "d3ffffff0000000000");
  assert.equal(hex(store(z.bigint(), 5n)), "05");
  assert.equal(hex(store(z.number(), 5)), "cb4014000000000000");
  assert.equal(load(z.number(), pack(5)), 5);
});

test("no integer is rounded", () => {
  const large = 2n ** 53n + 1n;
  assert.throws(() => store(z.int(), 2 ** 53), /at most 53 bits/);
  assert.throws(() => store(z.bigint(), 2n ** 64n), /at most 64 bits/);
  assert.throws(() => load(z.int(), pack(large)), /9007199254740993 has more than 53 bits; .* z.bigint/);
  assert.throws(() => load(z.number(), pack(large)), /would round/);
  assert.throws(() => fromJson(typeOf(z.int()), `"${large}"`, "protoJson"), /more than 53 bits/);
  const json = `[${large},"${large}",0.12345678901234568]`;
  assert.deepEqual(fromJson(typeOf(z.unknown()), json, "json"), [large, `${large}`, 0.12345678901234568]);
  assert.equal(toJson(typeOf(z.unknown()), [large, `${large}`, 0.12345678901234568], "json"), json);
});

test("the key __proto__ stays data", () => {
  const value = JSON.parse('{"__proto__":{"admin":true}}');
  const Flags = z.object({ admin: z.boolean() });
  for (const schema of [z.record(z.string(), Flags), z.json(), z.looseObject({})]) {
    assert.deepEqual(load(schema, store(schema, value)), value);
    assert.deepEqual(fromJson(typeOf(schema), toJson(typeOf(schema), value, "json"), "json"), value);
  }
  const Inherited = z.object({ constructor: z.string().optional() });
  assert.deepEqual(load(Inherited, store(Inherited, {})), {});
});

test("defaults, absence and zod's rules apply", () => {
  const Profile = z.object({
    mail: z.email().default(""),
    name: z.string().trim(),
    note: z.string().optional(),
    parent: z.string().nullable(),
    cart: z.object({ items: z.array(z.string()) }).default({ items: [] }),
  });
  const first = load(Profile, pack({ name: " ann ", note: null })) as z.infer<typeof Profile>;
  const { items } = first.cart;
  assert.deepEqual(first, { mail: "", name: "ann", parent: null, cart: { items: [] } });
  assert.deepEqual(load(Profile, store(Profile, first)), first);
  items.push("shared?");
  assert.deepEqual((load(Profile, pack({ name: "" })) as typeof first).cart, { items: [] });
  assert.throws(() => store(Profile, { ...first, mail: "no" }), /field 'mail': Invalid email/);
  const Range = z.object({ from: z.int(), to: z.int() }).refine(({ from, to }) => from < to, "it is empty");
  assert.throws(() => load(z.array(Range), pack([{ from: 2, to: 1 }])), /field '0': it is empty/);
});

test("a value that does not fit is named", () => {
  const cyclic = { name: "a", children: [] as unknown[] };
  cyclic.children.push(cyclic);
  const cases: [Schema, unknown, RegExp][] = [
    [z.object({ a: z.array(z.int()) }), { a: [1, 1.5] }, /field 'a.1': expected an integer .*, found 1.5/],
    [z.number(), Number.NaN, /expected a finite number/],
    [z.date(), new Date(Number.NaN), /expected a valid Date/],
    [z.record(z.string(), z.int()), new Map([["a", 1]]), /expected an object, found an instance of Map/],
    [z.unknown(), { when: new Date() }, /field 'when': expected JSON data.*Date/],
    [z.object({}), Promise.resolve({}), /a promise, which lacks an await/],
    [z.strictObject({}), { a: 1 }, /has no field 'a'/],
    [Change, { type: "lost" }, /field 'type': expected "paid" or "order.closed", found "lost"/],
    [Tree, cyclic, /cyclic/],
  ];
  for (const [schema, value, message] of cases) assert.throws(() => store(schema, value), message);
  for (const bytes of ["", "92", "ddffffffff", "c405", "d40509", "91".repeat(100_000)]) {
    assert.throws(() => unpack(Buffer.from(bytes, "hex")), /ends too early|extension type|levels/);
  }
});

test("protobuf's JSON has its own forms", () => {
  const type = typeOf(
    z.object({
      big_id: z.bigint(),
      blob: z.instanceof(Uint8Array),
      ratio: z.number().or(z.nan()),
      at: z.iso.datetime({ precision: 3 }),
      change: Change.optional(),
    }),
  );
  const at = "1970-01-01T00:00:00.000Z";
  const value = {
    big_id: 7n,
    blob: Uint8Array.of(255),
    ratio: Number.NaN,
    at,
    change: { type: "order.closed" },
  };
  const json = `{"big_id":"7","blob":"/w==","ratio":"NaN","at":"${at}","change":{"order_closed":{}}}`;
  assert.equal(toJson(type, value, "protoJson"), json);
  assert.deepEqual(fromJson(type, json.replace("_i", "I").replace("_c", "C"), "protoJson"), value);
  assert.deepEqual(fromJson(type, "{}", "protoJson"), { big_id: 0n, blob: new Uint8Array(), ratio: 0, at });
});

test("a stored union keeps the option that a value has", () => {
  const [Short, Long] = [z.object({ id: z.int() }), z.object({ id: z.int(), name: z.string() })];
  const cases: [z.ZodType[], unknown[]][] = [
    [
      [Short, Long],
      [{ id: 1 }, { id: 1, name: "Ann" }],
    ],
    [
      [z.string(), z.date()],
      [new Date(0), new Date(0).toISOString()],
    ],
    [
      [z.number(), z.bigint()],
      [5, 5n],
    ],
    [
      [z.string(), z.record(z.string(), z.string())],
      ["x", { _type: "text", value: "x" }],
    ],
  ];
  for (const [options, values] of cases) {
    const schema = z.array(z.union(options));
    assert.deepEqual(load(schema, store(schema, values)), values);
  }
  assert.throws(() => store(z.union([z.int(), z.bigint()]), 5n), /would be read as an earlier option/);
});

test("an unsupported schema is an error that names the field", () => {
  const cases: [z.ZodType, RegExp][] = [
    [z.string().transform(Number), /a stored value would be converted again/],
    [z.instanceof(URL), /Uint8Array\) is the only supported class/],
    [z.map(z.date(), z.int()), /the keys of a map/],
    [z.tuple([z.int()]), /no tuples/],
    [z.union([z.array(z.int()), z.set(z.string())]), /would both be named 'list'/],
    [z.looseObject({}), /can't keep unknown fields/],
  ];
  for (const [inner, message] of cases) {
    const describe = () => new Messages().add(typeOf(z.object({ outer: z.object({ inner }) })), "it");
    assert.throws(describe, message);
    assert.throws(describe, /it, field 'outer.inner': /);
  }
  assert.throws(() => new Messages().add(typeOf(z.int()), "it"), /write z.object\({ value: .. }\)/);
  assert.throws(() => typeOf({ _def: {} } as never), /install zod 4/);
});
