import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import test from "node:test";
import { build } from "esbuild";
import { SDK } from "../src/runtime/catalog.js";
import { PACKAGE, project } from "./project.js";

const PLATFORM = `node_modules/afdg-${process.platform}-${process.arch}`;
const BIN = "node_modules/afdg/dist/bin.js";
const env = { PATH: process.env.PATH };

test("a bundle for browsers needs no module of Node", async (t) => {
  const page = 'export { Client } from "afdg"; export * from "./shop.js";';
  const shop = readFileSync(join(PACKAGE, "test/fixtures/shop.ts"), "utf8");
  const folder = project(t, { "page.ts": page, "shop.ts": shop });
  const options = { absWorkingDir: folder, entryPoints: ["page.ts"], external: ["zod"], write: false };
  const { outputFiles } = await build({ ...options, bundle: true, format: "esm", platform: "browser" });
  assert.match(outputFiles?.[0]?.text ?? "", /idempotency-key/);
  assert.doesNotMatch(outputFiles?.[0]?.text ?? "", /\b(Buffer|process)\.|"node:/);
});

test("the command passes on arguments, signals and the exit code", async (t) => {
  const program = '#!/bin/sh\ntrap "exit 7" TERM\necho "$2"\nwhile sleep 0.05; do :; done\n';
  const cwd = project(t, { [`${PLATFORM}/bin/afdg`]: program });
  const child = spawn(process.execPath, [BIN, "dev", "a b"], { cwd, env });
  t.after(() => child.kill());
  assert.equal(String(await once(child.stdout, "data")), "a b\n");
  child.kill("SIGTERM");
  assert.deepEqual(await once(child, "exit"), [7, null]);
});

test("the command explains a missing program", (t) => {
  const { status, stderr } = spawnSync(process.execPath, [BIN], {
    cwd: project(t, {}),
    env,
    encoding: "utf8",
  });
  assert.equal(status, 1);
  assert.match(
    stderr,
    /^error: the program afdg is missing, because the package afdg-\w+-\w+ is not installed/,
  );
});

test("the hello has the package's version", () => {
  assert.equal(SDK, `typescript ${JSON.parse(readFileSync(join(PACKAGE, "package.json"), "utf8")).version}`);
});
