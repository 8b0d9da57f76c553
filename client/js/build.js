// Checks the types, and compiles the package twice. Node.js can `require` an ES module, but Jest 30 can only with
// --experimental-vm-modules, so it needs CommonJS. Bundles in ESM need ESM: they cannot `require` Node's modules.
import { execFileSync } from "node:child_process";
import { rmSync, writeFileSync } from "node:fs";

function compile(...flags) {
  execFileSync(process.execPath, ["node_modules/typescript/bin/tsc", ...flags], { stdio: "inherit" });
}

process.chdir(import.meta.dirname);
rmSync("dist", { recursive: true, force: true });
compile();
compile("--noCheck", "--module", "commonjs", "--outDir", "dist/cjs");
writeFileSync("dist/cjs/package.json", '{ "type": "commonjs" }\n');
