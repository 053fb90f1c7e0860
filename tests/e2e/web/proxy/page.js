// Follows a show with the TypeScript client and with a plain EventSource, and records what arrives.

import { agent, Client } from "afdg";
import { z } from "zod";

const change = z.object({ seat: z.int(), state: z.string() });
const Show = agent("tickets.v1.Show", { watch: { response: change, stream: true } });
const seen = { client: [], source: [], errors: [] };
window.seen = seen;

window.follow = async (url, show) => {
  const token = async () => (await fetch("/token")).text();
  try {
    for await (const { seat } of new Client(url, { token }).follow(Show.at(show).watch())) seen.client.push(seat);
  } catch (error) {
    seen.errors.push(String(error));
  }
};

window.listen = (url) => {
  const source = new EventSource(url);
  source.onmessage = ({ data }) => seen.source.push(JSON.parse(data).seat);
  source.addEventListener("failure", ({ data, lastEventId }) => {
    seen.failure = [JSON.parse(data).code, lastEventId];
  });
  window.source = source;
};
