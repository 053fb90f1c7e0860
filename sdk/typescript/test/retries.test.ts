import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, type IncomingHttpHeaders, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import test from "node:test";
import { Client } from "afdg";
import { Failure } from "../src/client/failure.js";
import { Shop } from "./fixtures/shop.js";

type Answer = (response: ServerResponse) => unknown;

const write = Shop.at("a").write({ text: "hi" });
const ok: Answer = (response) => response.setHeader("content-type", "application/json").end('{"text":"ok"}');
const cut: Answer = (response) => response.destroy();
const hang: Answer = () => {};

function errorJson(reason: string, domain = "afdg", ...details: object[]): string {
  const info = { type: "google.rpc.ErrorInfo", debug: { reason, domain, metadata: {} } };
  return JSON.stringify({ code: "unavailable", message: "sorry", details: [info, ...details] });
}

function failing(reason: string, domain?: string): Answer {
  return (response) => response.writeHead(503).end(errorJson(reason, domain));
}

function events(text: string): Answer {
  return (response) => response.setHeader("content-type", "text/event-stream").end(text);
}

/** Starts a server that gives these answers in turn, and then repeats the last one. */
async function mock(t: test.TestContext, ...answers: Answer[]) {
  const requests: IncomingHttpHeaders[] = [];
  const server = createServer((request, response) => {
    answers[Math.min(requests.push(request.headers), answers.length) - 1]?.(response);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close().closeAllConnections());
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, requests };
}

test("all attempts have one idempotency key, and each has a fresh token", async (t) => {
  const proxy: Answer = (response) => response.writeHead(502).end("<html>");
  const { url, requests } = await mock(t, cut, proxy, failing("NO_LEADER"), ok);
  let tokens = 0;
  const client = new Client(url, { token: async () => `t${tokens++}` });
  assert.deepEqual(await client.call(write), { text: "ok" });
  await client.call(write);
  const keys = requests.map((headers) => headers["idempotency-key"]);
  assert.deepEqual([keys.length, new Set(keys.slice(0, 4)).size, new Set(keys).size], [5, 1, 2]);
  assert.equal(requests[3]?.authorization, "Bearer t3");
  assert.ok(Number(requests[0]?.["connect-timeout-ms"]) < 30_000);
});

test("an error says what is known about all attempts", async (t) => {
  const cases: [Answer[], object][] = [
    [[failing("ACCESS_DENIED"), ok], { name: "GridError", reason: "ACCESS_DENIED", outcome: "no_effect" }],
    [[cut, failing("ACCESS_DENIED"), ok], { reason: "ACCESS_DENIED", outcome: "unknown" }],
    [[cut, failing("OVERLOADED", "shop.v1.Shop"), ok], { name: "Refused", outcome: "refused" }],
    [[failing("ID_EXPIRED"), ok], { outcome: "unknown" }],
    [[(response) => response.end("<html>"), ok], { message: /not as a grid's HTTP port/ }],
  ];
  for (const [answers, error] of cases) {
    const client = new Client((await mock(t, ...answers)).url);
    await assert.rejects(client.call(write, { idempotencyKey: "k" }), { ...error, idempotencyKey: "k" });
  }
});

test("a deadline or a signal ends a request", async (t) => {
  const client = new Client((await mock(t, hang)).url);
  await assert.rejects(client.call(write, { timeoutMs: 50 }), { code: "DEADLINE_EXCEEDED" });
  const controller = new AbortController();
  const aborting = new Client((await mock(t, () => controller.abort(new Error("left")))).url);
  await assert.rejects(aborting.call(write, { signal: controller.signal }), /left/);
});

test("a client leaves an endpoint that fails or hangs", async (t) => {
  const mocks = [await mock(t, cut), await mock(t, hang), await mock(t, ok)];
  t.mock.method(Math, "random", () => 0);
  const client = new Client(
    mocks.map(({ url }) => url),
    { attemptTimeoutMs: 500 },
  );
  assert.deepEqual([await client.call(write), await client.call(write)], [{ text: "ok" }, { text: "ok" }]);
  assert.ok((mocks[2]?.requests.length ?? 0) >= 2);
});

test("the grid's delay is read exactly", () => {
  // 1 s and 250,000,000 ns.
  const value = Buffer.from("0a0708011080e59a77", "hex").toString("base64").replaceAll("=", "");
  const failure = Failure.ofJson(errorJson("OVERLOADED", "afdg", { type: "google.rpc.RetryInfo", value }));
  assert.equal(failure?.retryAfterMs, 1250);
});

test("a stream resumes after its last whole message", async (t) => {
  const { url, requests } = await mock(
    t,
    events('retry: 1000\n\nid: 0\ndata: {"text":"é"}\n\n:\n\nid: 1\ndata: {"text":"b"}\n'),
    failing("DRAINING"),
    events(`id: 1\r\ndata: {"text":"b"}\r\n\r\n: ${errorJson("DRAINING")}\nretry: 1000\n\n`),
    events(`event: failure\nid: the end\ndata: ${errorJson("CURSOR_OUT_OF_RANGE", "shop.v1.Shop")}\n\n`),
  );
  const follower = new Client(url).follow(Shop.at("a").watch());
  const texts: string[] = [];
  const follow = async () => {
    for await (const { text } of follower) texts.push(text);
  };
  await assert.rejects(follow, { reason: "CURSOR_OUT_OF_RANGE" });
  assert.deepEqual([texts, follower.cursor], [["é", "b"], "1"]);
  assert.deepEqual(
    requests.map((headers) => headers["afdg-cursor"]),
    [undefined, "0", "0", "1"],
  );
});

test("bad arguments are refused before anything is sent", async (t) => {
  const { url, requests } = await mock(t, ok);
  assert.throws(() => new Client("localhost:7470"), /a URL such as http:/);
  await assert.rejects(new Client(url).call(write, { idempotencyKey: "é" }), /must be printable ASCII/);
  await assert.rejects(new Client(url).call(Shop.at("a").watch() as never), /streams/);
  await assert.rejects(
    new Client(url).send(Shop.at("a").write({} as never)),
    /field 'text': expected a string/,
  );
  assert.deepEqual(requests, []);
});
