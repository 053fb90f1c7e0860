// Projects outside the checkout that have the built package, and their processes.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { cpSync, mkdirSync, mkdtempSync, realpathSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import type { Socket } from "node:net";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";
import { Link, type Message } from "../src/runtime/link.js";

export const PACKAGE = dirname(dirname(fileURLToPath(import.meta.url)));

export interface Scope {
  after(cleanUp: () => unknown): void;
}

/** Returns a folder with these files, in which afdg and the other packages are installed. */
export function project(t: Scope, files: Record<string, string>, packages = ["zod", "tsx"]): string {
  const folder = realpathSync(mkdtempSync(join(tmpdir(), "afdg-")));
  t.after(() => rmSync(folder, { recursive: true, force: true }));
  for (const part of ["package.json", "dist"]) {
    cpSync(join(PACKAGE, part), join(folder, "node_modules/afdg", part), { recursive: true });
  }
  for (const name of packages) {
    symlinkSync(join(PACKAGE, "node_modules", name), join(folder, "node_modules", name));
  }
  for (const [name, text] of Object.entries(files)) {
    mkdirSync(dirname(join(folder, name)), { recursive: true });
    writeFileSync(join(folder, name), text, { mode: text.startsWith("#!") ? 0o755 : 0o644 });
  }
  return folder;
}

/** A worker process, for which the test plays the node. */
export class Worker {
  readonly process;
  readonly socket: Socket;
  private readonly link = new Link((frame) => this.socket.write(frame));
  private readonly received: Message[] = [];

  constructor(t: Scope, folder: string, file: string) {
    const flags = ["--enable-source-maps", "node_modules/afdg/dist/worker.js", file];
    this.process = spawn(process.execPath, flags, {
      cwd: folder,
      stdio: ["ignore", "inherit", "inherit", "pipe"],
      env: { AFDG_SOCKET_FD: "3" },
    });
    t.after(() => this.process.kill("SIGKILL"));
    this.socket = this.process.stdio[3] as Socket;
    this.socket.on("data", (chunk: Buffer) => this.received.push(...this.link.receive(chunk)));
  }

  send(...messages: Message[]): void {
    for (const message of messages) this.link.send(message);
    this.link.flush();
  }

  async next(): Promise<Message> {
    while (this.received.length === 0) await once(this.socket, "data");
    return this.received.shift() as Message;
  }
}

export function start(run: number, method: number, request: Uint8Array, values: unknown[] = []): Message {
  const id = "00000000-0000-4000-8000-000000000000";
  return [
    "start",
    run,
    method,
    `key-${run}`,
    id,
    1_704_067_200_000,
    new Uint8Array(8),
    request,
    values,
    null,
    null,
  ];
}
