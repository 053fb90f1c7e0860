// What the compiler infers and refuses. `tsc` checks this file, and nothing runs it.

import { agent, type Client, type Context, namedPromise, value } from "afdg";
import { z } from "zod";
import { Shop } from "./fixtures/shop.js";
import { balance, Wallet } from "./fixtures/wallet.js";

export async function handler(ctx: Context, client: Client): Promise<void> {
  (await ctx.get(balance)) satisfies number;
  (await ctx.call(Wallet.at("a").add({ cents: 1 }))).cents satisfies number;
  (await client.attach(Wallet.at("a").add, { messageId: "" })).cents satisfies number;
  (await ctx.run("a", () => ({}), { result: z.object({ at: z.date().default(new Date()) }) }))
    .at satisfies Date;
  for await (const { text } of client.follow(Shop.at("a").watch())) text satisfies string;
  const first = await ctx.waitForFirst({ a: namedPromise("a", z.int()), b: namedPromise("b", z.date()) }, 1);
  if (first?.name === "b") first.value satisfies Date;

  // @ts-expect-error: a value without a default may be absent.
  (await ctx.get(value("a", z.int()))) satisfies number;
  // @ts-expect-error: the value has another type.
  ctx.set(balance, "1");
  // @ts-expect-error: a value is not a list.
  ctx.push(balance, 1);
  // @ts-expect-error: the request has a required field.
  Wallet.at("a").add();
  // @ts-expect-error: a stream can't be called.
  await ctx.call(Shop.at("a").watch());
  // @ts-expect-error: the response has another type.
  agent("a.B", { get: { response: z.object({ n: z.int() }) } }).implement([], { get: () => ({ n: "1" }) });
}
