// The worker process: `node worker.js FILE`, which inherits a socket from the node.

import { Socket } from "node:net";
import { resolve } from "node:path";
import { Catalog } from "./runtime/catalog.js";
import { Link } from "./runtime/link.js";
import { LoadError, load } from "./runtime/load.js";
import { Runner } from "./runtime/runner.js";
import { framesOf, reportOf } from "./runtime/trace.js";

/** The SDK's own frames count towards the limit, whose default is 10. */
const STACK_FRAMES_MAX = 30;

async function main(file: string): Promise<void> {
  const fd = Number(process.env.AFDG_SOCKET_FD ?? 0);
  delete process.env.AFDG_SOCKET_FD;
  const socket = new Socket({ fd, readable: true, writable: true });
  const link = new Link((frame) => socket.write(frame));
  let runner: Runner | undefined;
  socket.on("data", (chunk: Buffer) => runner?.receive(link.receive(chunk)));
  const stop = async () => {
    socket
      .removeAllListeners("end")
      .removeAllListeners("error")
      .on("error", () => {});
    runner?.dropAll();
    await runner?.catalog.hooks.stop();
    process.exit(0);
  };
  for (const event of ["end", "error"]) socket.on(event, stop);
  // A terminal sends Ctrl-C to all processes, but the node drains first.
  process.on("SIGINT", () => {});
  process.on("rejectionHandled", (promise) => runner?.removeUnhandled(promise));
  process.on("unhandledRejection", (thrown, promise) => {
    if (runner) runner.addUnhandled(thrown, promise);
    else console.error(`unhandled rejection while ${file} was loaded: ${reportOf(thrown)}`);
  });
  Error.stackTraceLimit = STACK_FRAMES_MAX;
  try {
    const catalog = new Catalog(await load(file));
    if (!process.argv.includes("--no-hooks")) await catalog.hooks.start();
    runner = new Runner(catalog, link);
    runner.send(catalog.hello());
  } catch (thrown) {
    link.send(["failed", explain(thrown)]);
    link.flush();
    socket.end(() => process.exit(1));
  }
}

function explain(thrown: unknown): string {
  if (thrown instanceof LoadError) return thrown.message;
  // Node puts the file and the line of a syntax error before its message.
  if (thrown instanceof SyntaxError) return thrown.stack?.split(/\n\s+at /)[0] ?? thrown.message;
  return thrown instanceof Error ? [String(thrown), ...framesOf(thrown)].join("\n    ") : reportOf(thrown);
}

const [file] = process.argv.slice(2);
if (file === undefined) {
  console.error("a region node starts this program; run `afdg dev FILE`");
  process.exit(2);
}
await main(resolve(file));
