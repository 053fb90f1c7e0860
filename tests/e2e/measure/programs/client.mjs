// The load of measure/workflows.py. The argument is JSON with the job and its options. Prints the result as JSON.

import assert from "node:assert/strict";
import { Agent, get, request } from "node:http";
import { createInterface } from "node:readline";
import { text } from "node:stream/consumers";
import { setTimeout } from "node:timers/promises";

const { job, system, addresses, inFlight, seconds, count } = JSON.parse(process.argv[2]);
const WARM_UP_MS = 5_000;
const agent = new Agent({ keepAlive: true });
let [requests, keys] = [0, 0];

/** Sends a request, to each address in turn. Repeats one that is refused for lack of room. */
async function ask(path, body, headers = {}) {
  const url = `http://${addresses[requests++ % addresses.length]}${path}`;
  const options = {
    agent,
    method: body ? "POST" : "GET",
    headers: { ...headers, "content-type": "application/json" },
  };
  const response = await new Promise((resolve, reject) => {
    request(url, options, resolve).on("error", reject).end(JSON.stringify(body));
  });
  const answer = await text(response);
  if (response.statusCode === 429) return setTimeout(50).then(() => ask(path, body, headers));
  assert(response.statusCode < 300, `${url}: ${answer}`);
  return JSON.parse(answer || "{}");
}

const START = { "idempotency-key": "start" };
const APPROVE = { "idempotency-key": "approve" };
const SYSTEMS = {
  afdg: {
    start: (key) => ask("/send/bench.v1.Booking/Run", { key }, START),
    approve: (key) => ask("/bench.v1.Booking/Approve", { key, value: key }, APPROVE),
    result: (key) => ask("/attach/bench.v1.Booking/Run", { key }, START),
  },
  // The key of a workflow makes its start idempotent, and a promise is resolved only once.
  restate: {
    start: (key) => ask(`/Booking/${key}/run/send`, {}),
    approve: (key) => ask(`/Booking/${key}/approve`, { value: key }),
    result: (key) => ask(`/restate/workflow/Booking/${key}/attach`),
  },
};
const { start, approve, result } = SYSTEMS[system];
const newKey = () => `${process.pid}-${keys++}`;

/** Repeats `step` in each lane until `isDone`. */
async function inLanes(isDone, step) {
  const lane = async () => {
    while (!isDone()) await step();
  };
  await Promise.all(Array.from({ length: inFlight }, lane));
}

const JOBS = {
  /** Returns the finished bookings per second. */
  async book() {
    const from = performance.now() + WARM_UP_MS;
    const isOver = () => performance.now() > from + seconds * 1_000;
    let finished = 0;
    await inLanes(isOver, async () => {
      const key = newKey();
      await start(key);
      await approve(key);
      assert.equal((await result(key)).value, `seat paid ${key}`);
      if (performance.now() > from && !isOver()) finished++;
    });
    return finished / seconds;
  },

  /** Starts bookings that nobody approves, and returns the key of the first one. */
  async start() {
    await inLanes(
      () => keys >= count,
      () => start(newKey()),
    );
    return `${process.pid}-0`;
  },

  /** Returns the seconds of one workflow with many steps. */
  async loop() {
    const [began, patient] = [performance.now(), { "connect-timeout-ms": "300000" }];
    assert.equal(
      Number((await ask("/bench.v1.Booking/Loop", { key: newKey(), count }, patient)).count),
      count,
    );
    return (performance.now() - began) / 1_000;
  },

  /** Returns the milliseconds from the emission of each chunk until its server-sent event. */
  async watch() {
    const [key, delays] = [newKey(), []];
    const url = `http://${addresses[0]}/bench.v1.Booking/Watch?key=${key}`;
    const events = await new Promise((resolve, reject) => get(url, resolve).on("error", reject));
    const ticking = ask("/bench.v1.Booking/Tick", { key, count });
    for await (const line of createInterface(events)) {
      if (line.startsWith("data:")) delays.push(Date.now() - JSON.parse(line.slice(5)).atMs);
      if (delays.length === count) break;
    }
    events.destroy();
    await ticking;
    return delays;
  },
};

console.log(JSON.stringify(await JOBS[job]()));
