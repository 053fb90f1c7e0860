// Uses the HTTP port with fetch, EventSource and @connectrpc/connect.
//
//   check.mjs BASE_URL

import assert from "node:assert/strict";
import { on, once } from "node:events";
import { Code, ConnectError } from "@connectrpc/connect";
import { compressionGzip } from "@connectrpc/connect-node";
import { clientsOf, ErrorInfo } from "./services.mjs";

const baseUrl = process.argv[2];
const cursorOf = (index) => new RegExp(`^${index}\\.list-[0-9a-f]+$`);

async function post(path, request, status = 200) {
  const headers = { "content-type": "application/json" };
  const response = await fetch(baseUrl + path, { method: "POST", headers, body: JSON.stringify(request) });
  const body = await response.json();
  assert.equal(response.status, status, JSON.stringify(body));
  return body;
}

async function checkFetch() {
  // 64-bit integers are strings, which JavaScript does not round.
  const cents = "9007199254740993";
  assert.deepEqual(await post("/bank.v1.Account/Deposit", { account: "fetch", cents }), { cents });
  const moved = await post("/bank.v1.Account/Transfer", { from: "fetch", to: "fetch-2", cents });
  assert.deepEqual(moved, { fromCents: "0", toCents: cents });
  const error = await post("/bank.v1.Account/Withdraw", { account: "fetch", cents: 1 }, 400);
  assert.deepEqual([error.code, error.details[0].debug.reason], ["failed_precondition", "BALANCE_SHORT"]);
}

async function checkEventSource() {
  const source = new EventSource(`${baseUrl}/tickets.v1.Show/Watch?show=events`);
  const events = on(source, "message");
  await once(source, "open");
  for (const [index, seat] of [5, 6].entries()) {
    await post("/tickets.v1.Show/Hold", { show: "events", seat, booking: "own" });
    const [{ data, lastEventId }] = (await events.next()).value;
    assert.deepEqual(JSON.parse(data), { seat, state: "held", cursor: lastEventId });
    assert.match(lastEventId, cursorOf(index));
  }
  source.close();

  // After a final error, the EventSource stops by itself.
  const refused = new EventSource(`${baseUrl}/tickets.v1.Show/Watch?show=events&cursor=9`);
  const [failure] = await once(refused, "failure");
  assert.equal(JSON.parse(failure.data).code, "out_of_range");
  while (refused.readyState !== EventSource.CLOSED) await once(refused, "error");
}

// Returns the ErrorInfo of a call that must fail.
async function refusal(call, code, reason) {
  const error = await call.then(
    () => assert.fail(`expected ${reason}`),
    (error) => ConnectError.from(error),
  );
  const [info] = error.findDetails(ErrorInfo);
  assert.deepEqual([error.code, info?.reason], [code, reason], error.message);
  return info;
}

async function checkConnectCalls({ accounts }, account) {
  let id;
  const options = { headers: { "idempotency-key": "once" }, timeoutMs: 30_000 };
  options.onHeader = (headers) => (id = headers.get("afdg-message-id"));
  for (const _ of [1, 2]) assert.equal((await accounts.deposit({ account, cents: 5n }, options)).cents, 5n);
  assert.ok(id);
  let caching;
  const onHeader = (headers) => (caching = headers.get("cache-control"));
  const { cents } = await accounts.getBalance({ account }, { onHeader });
  assert.deepEqual([cents, caching], [5n, "no-store"], "the call is a GET");
  const withdrawal = accounts.withdraw({ account, cents: 7n });
  const info = await refusal(withdrawal, Code.FailedPrecondition, "BALANCE_SHORT");
  assert.equal(info.metadata.short_by_cents, "2");
}

async function checkConnectStreams({ shows, bookings }, key) {
  const abort = new AbortController();
  const watch = (cursor) =>
    shows.watch({ show: key, cursor }, { signal: abort.signal })[Symbol.asyncIterator]();
  const live = watch("");
  for (const seat of [1, 2]) {
    const [{ value }] = await Promise.all([live.next(), shows.hold({ show: key, seat, booking: "own" })]);
    assert.deepEqual([value.seat, value.state], [seat, "held"]);
    assert.match(value.cursor, cursorOf(seat - 1));
  }
  assert.equal((await watch("0").next()).value.seat, 2);
  await refusal(watch("9").next(), Code.OutOfRange, "CURSOR_OUT_OF_RANGE");
  abort.abort();

  // This stream ends with its booking.
  const booked = bookings.book({ booking: key, show: key, seat: 3 });
  const states = [];
  for await (const { state } of bookings.watch({ booking: key })) {
    states.push(state);
    if (state === "waiting") await bookings.cancel({ booking: key, reason: "test" });
  }
  assert.deepEqual([states, (await booked).state], [["waiting", "cancelled"], "cancelled"]);
}

// Node's timer for the next connection of an EventSource does not keep the process alive.
setInterval(() => {}, 60_000);
await checkFetch();
await checkEventSource();
for (const [key, options] of Object.entries({
  "json-1": { httpVersion: "1.1", useBinaryFormat: false },
  "json-2": { httpVersion: "2", useBinaryFormat: false },
  "binary-1": { httpVersion: "1.1" },
  "gzip-2": { httpVersion: "2", sendCompression: compressionGzip, compressMinBytes: 1 },
})) {
  console.log(`@connectrpc/connect: ${key}`);
  const clients = clientsOf({ baseUrl, ...options });
  await checkConnectCalls(clients, key);
  await checkConnectStreams(clients, key);
}
process.exit(0);
