// Adds dist/cjs, the package as CommonJS. Jest can't load ES modules by default.

import { cpSync, readdirSync, writeFileSync } from "node:fs";
import { buildSync } from "esbuild";

const FOLDER = "dist/cjs";
const options = { bundle: true, format: "cjs", outdir: FOLDER, target: "es2025", keepNames: true } as const;

buildSync({ ...options, entryPoints: ["src/browser.ts"], platform: "browser" });
buildSync({
  ...options,
  entryPoints: ["src/index.ts"],
  platform: "node",
  define: { "import.meta.url": "moduleUrl" },
  banner: { js: '"use strict";\nconst moduleUrl = require("node:url").pathToFileURL(__filename).href;' },
});
for (const file of readdirSync("dist", { recursive: true, encoding: "utf8" })) {
  if (file.endsWith(".d.ts") && !file.startsWith("cjs")) cpSync(`dist/${file}`, `${FOLDER}/${file}`);
}
writeFileSync(`${FOLDER}/package.json`, '{ "type": "commonjs" }\n');
