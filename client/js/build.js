// Checks the types, and compiles the package twice: Jest needs CommonJS, and ESM bundles cannot `require` Node's modules.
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
