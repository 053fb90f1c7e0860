// Random schemas with their values, and an agent type that takes a value through every place that encodes it.

import assert from "node:assert/strict";
import { agent, type Call, eventSourced, list } from "afdg";
import * as fc from "fast-check";
import { z } from "zod";

export interface Kind {
  schema: z.ZodType;
  values: fc.Arbitrary<unknown>;
  /** A union can have only one option of each of these sorts. */
  sorts?: string[];
}

const texts = fc.string({ unit: "binary", maxLength: 4 });
// zod drops the key `__proto__`.
const keys = fc.oneof(texts, fc.constantFrom("constructor", "value", "afdg.type", "$unset"));
const dates = fc.date({ min: new Date("0001-01-01"), max: new Date("9999-12-31"), noInvalidDate: true });
const bigints = fc.bigInt(-(2n ** 63n), 2n ** 63n - 1n);
const numbers = fc.double({ noNaN: true, noDefaultInfinity: true });
const LEAVES: Kind[] = [
  { schema: z.boolean(), values: fc.boolean(), sorts: ["boolean"] },
  { schema: z.string(), values: texts, sorts: ["text"] },
  { schema: z.uuid(), values: fc.uuid({ version: 4 }), sorts: ["text"] },
  { schema: z.int(), values: fc.maxSafeInteger(), sorts: ["integer"] },
  { schema: z.int().positive(), values: fc.integer({ min: 1 }), sorts: ["integer"] },
  { schema: z.bigint(), values: bigints, sorts: ["integer"] },
  // As in Rust, protobuf has no bytes for -0.
  { schema: z.number(), values: numbers.map((number) => number + 0), sorts: ["number"] },
  { schema: z.date(), values: dates, sorts: ["date"] },
  { schema: z.enum(["", "red"]), values: fc.constantFrom("", "red"), sorts: ["literal"] },
  { schema: z.literal([0, 7]), values: fc.constantFrom(0, 7), sorts: ["literal"] },
  { schema: z.instanceof(Uint8Array), values: fc.uint8Array({ maxLength: 4 }), sorts: ["bytes"] },
];
const FEW = { maxLength: 3, maxKeys: 3, noNullPrototype: true };
let titles = 0;

export function kinds(depth = 3): fc.Arbitrary<Kind> {
  const leaves = fc.constantFrom(...LEAVES);
  if (depth === 0) return leaves;
  const parts = kinds(depth - 1);
  const objects = fc.dictionary(
    fc.constantFrom("a", "value", "big_number", "camelCase", "kind"),
    parts.chain((kind) =>
      fc.tuple(fc.constant(kind), fc.constantFrom("required", "optional", "default"), kind.values),
    ),
    { minKeys: 1, maxKeys: 3 },
  );
  const collection = (sort: string, from: typeof parts, create: (item: Kind) => Kind) =>
    from.map((item): Kind => ({ ...create(item), sorts: [sort] }));
  return fc.oneof(
    leaves,
    collection("list", parts, ({ schema, values }) => ({
      schema: z.array(schema),
      values: fc.array(values, FEW),
    })),
    collection("list", leaves, ({ schema, values }) => ({
      schema: z.set(schema),
      values: fc.array(values, FEW).map((items) => new Set(items)),
    })),
    collection("map", parts, ({ schema, values }) => ({
      schema: z.record(z.string(), schema),
      values: fc.dictionary(keys, values, FEW),
    })),
    collection("map", parts, ({ schema, values }) => ({
      schema: z.map(z.bigint(), schema),
      values: fc.array(fc.tuple(bigints, values), FEW).map((entries) => new Map(entries)),
    })),
    parts.map((kind) => ({
      ...kind,
      schema: kind.schema.nullable(),
      values: fc.option(kind.values, { freq: 3 }),
    })),
    fc.tuple(parts, parts).map(([one, other]): Kind => {
      const sorts = [...(one.sorts ?? []), ...(other.sorts ?? [])];
      if (new Set(sorts).size < sorts.length) return one;
      return {
        schema: z.union([one.schema, other.schema]),
        values: fc.oneof(one.values, other.values),
        sorts,
      };
    }),
    { weight: 3, arbitrary: objects.map((fields) => objectOf(fields)) },
    fc.tuple(objects, objects).map(([first, second]) => {
      const [card, sepa] = [objectOf(first, "card"), objectOf(second, "sepa")];
      const schema = z.discriminatedUnion("type", [card.schema, sepa.schema]);
      return { schema, values: fc.oneof(card.values, sepa.values) };
    }),
  );
}

function objectOf(fields: Record<string, [Kind, string, unknown]>, tag?: string) {
  const shape: Record<string, z.ZodType> = tag ? { type: z.literal(tag) } : {};
  const parts: Record<string, fc.Arbitrary<unknown>> = tag ? { type: fc.constant(tag) } : {};
  for (const [name, [{ schema, values }, absence, example]] of Object.entries(fields)) {
    const fallback = () => structuredClone(example);
    shape[name] = { optional: schema.optional(), default: schema.default(fallback) }[absence] ?? schema;
    parts[name] = values;
  }
  const requiredKeys = Object.keys(parts).filter((name) => fields[name]?.[1] !== "optional");
  const schema = z.object(shape).meta({ title: `Model${titles++}` });
  return { schema, values: fc.record(parts, { requiredKeys, noNullPrototype: true }) };
}

/** Returns an agent type. Its method `read` returns what `put` has got, once for each place. */
export function relayOf(name: string, schema: z.ZodType) {
  const [One, Many] = [z.object({ value: schema }), z.object({ seen: z.array(schema) })];
  const items = list("items", schema);
  const history = eventSourced({
    state: Many,
    initial: () => ({ seen: [] }),
    event: z.object({ value: schema }).meta({ title: `Event${titles++}` }),
    apply: (state, event) => void state.seen.push(event.value),
  });
  const type = agent(name, {
    put: { request: One, response: One },
    read: { response: Many, readOnly: true },
  });
  const implementation = type.implement([items, history], {
    async put(ctx, { value }) {
      ctx.push(items, value);
      ctx.push(items, await ctx.run("untyped", () => value));
      ctx.push(items, await ctx.run("typed", () => value, { result: schema }));
      await ctx.emit(history, { value });
      return { value };
    },
    read: async (ctx) => ({ seen: [...(await ctx.range(items)), ...(await ctx.state(history)).seen] }),
  });
  return { type, implementation };
}

export async function checkRelay(
  caller: { call<T>(call: Call<T>): Promise<T> },
  relay: ReturnType<ReturnType<typeof relayOf>["type"]["at"]>,
  value: unknown,
) {
  assert.deepEqual(await caller.call(relay.put({ value })), { value });
  assert.deepEqual(await caller.call(relay.read()), { seen: [value, value, value, value] });
}
