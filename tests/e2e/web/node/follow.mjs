// Follows the changes of a show, also after interruptions. Prints each event as a line: [KIND, DATA].
//
//   follow.mjs event-source URL
//   follow.mjs event-source-package URL
//   follow.mjs connect BASE_URL SHOW [TOKEN]

import { setTimeout } from "node:timers/promises";
import { Code, ConnectError } from "@connectrpc/connect";
import { codeToString } from "@connectrpc/connect/protocol-connect";
import { EventSource as PackageEventSource } from "eventsource";
import { clientsOf } from "./services.mjs";

const RETRY_MS = 100;
// connect-node reports a broken connection with any of these codes.
const TRANSIENT = [Code.Unavailable, Code.Aborted, Code.Canceled, Code.Internal];

const print = (kind, data = null) => console.log(JSON.stringify([kind, data]));

function withEventSource(Source, url) {
  const source = new Source(url);
  source.onopen = () => print("open");
  for (const kind of ["message", "end", "failure"]) {
    source.addEventListener(kind, (event) => print(kind, JSON.parse(event.data)));
  }
  // Node's timer for the next connection does not keep the process alive.
  setInterval(() => {}, 60_000);
}

async function withConnect(baseUrl, show, token) {
  const { shows } = clientsOf({ baseUrl, httpVersion: "2" });
  const headers = token ? { authorization: `Bearer ${token}` } : {};
  const options = { headers, onHeader: () => print("open") };
  let last = "";
  for (;;) {
    try {
      for await (const { seat, state, cursor } of shows.watch({ show, cursor: last }, options)) {
        print("message", { seat, state, cursor });
        last = cursor;
      }
      return print("end");
    } catch (error) {
      const { code, rawMessage } = ConnectError.from(error);
      if (!TRANSIENT.includes(code))
        return print("failure", { code: codeToString(code), message: rawMessage });
      await setTimeout(RETRY_MS);
    }
  }
}

const [client, ...rest] = process.argv.slice(2);
const clients = {
  "event-source": (url) => withEventSource(EventSource, url),
  "event-source-package": (url) => withEventSource(PackageEventSource, url),
  connect: withConnect,
};
await clients[client](...rest);
