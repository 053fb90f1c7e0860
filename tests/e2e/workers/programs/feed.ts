// An agent and its client, which use only what the release 141487df has. feed.py has the same.

import { agent, Client, list, Refused } from "afdg";
import { z } from "zod";

const texts = list("texts", z.string());
const message = z.object({ text: z.string() });
const Feed = agent("typescript.v1.Feed", {
  add: { request: message },
  watch: { response: message, stream: true },
});

export default Feed.implement([texts], {
  async add(ctx, { text }) {
    if (!text) throw new Refused("EMPTY", "there is no text");
    ctx.push(texts, text);
  },
  async watch(ctx) {
    const updates = await ctx.follow(texts, (text) => ({ text }));
    return (await ctx.length(texts)) === 3 ? updates.end() : updates;
  },
});

async function use(client: Client) {
  const feed = Feed.at("a");
  const rest = async (cursor: string | undefined) => {
    const all: string[] = [];
    for await (const { text } of client.follow(feed.watch(), { cursor })) all.push(text);
    return all;
  };
  await client.call(feed.add({ text: "one" }));
  const stream = client.follow(feed.watch());
  for await (const { text } of stream) {
    console.log(text);
    break;
  }
  await client.send(feed.add({ text: "two" }), { idempotencyKey: "two" });
  await client.attach(feed.add, { idempotencyKey: "two" });
  await client.call(feed.add({ text: "three" }));
  console.log(...(await rest(stream.cursor)));
  for (const refused of [() => client.call(feed.add({ text: "" })), () => rest("9")]) {
    await refused().catch((error: Refused) => console.log(error.reason));
  }
}

if (process.env.GRID_URL) await use(new Client(process.env.GRID_URL));
