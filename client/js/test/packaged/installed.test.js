// Installs the tarball of `npm pack` in a copy of this folder, outside the checkout. Run `npm ci` here first.
import assert from "node:assert/strict";
import fs from "node:fs";
import { after, test } from "node:test";
import { run } from "../support/caches.js";
import { nextConfig } from "../support/manual.js";
import { FOLDER, Node, PATIENCE_MS, PORT, ROOT, Server, until } from "../support/servers.js";

const cwd = `${FOLDER}/application`;
fs.cpSync(import.meta.dirname, cwd, { recursive: true, verbatimSymlinks: true });
const tarball = await run("npm", ["pack", "--silent", "--pack-destination", cwd]);
await run("npm", ["install", "--offline", "--ignore-scripts", "--no-audit", `./${tarball}`], { cwd });

const node = await new Node(0).ready();
after(() => node.kill());

const env = {
  ...process.env,
  SCATTERHOARD_URL: `${node.url}/1`,
  SCATTERHOARD_TIMEOUT_MS: PATIENCE_MS,
  NEXT_TELEMETRY_DISABLED: "1",
};
const tool = (name, ...args) => run(`${cwd}/node_modules/.bin/${name}`, args, { cwd, env });

test("the declarations fit a strict program", async () => {
  const modules = `${ROOT}/client/js/node_modules`;
  fs.copyFileSync(`${cwd}/users/program.mts`, `${cwd}/users/program.cts`);
  const flags = ["--noEmit", "--strict", "--module", "node16", "--typeRoots", `${modules}/@types`, "--types", "node"];
  assert.equal(await run(`${modules}/.bin/tsc`, [...flags, "users/program.mts", "users/program.cts"], { cwd }), "");
});

test("minified bundles of esbuild work", async () => {
  for (const [format, file] of Object.entries({ esm: `${FOLDER}/bundle.mjs`, cjs: `${FOLDER}/bundle.cjs` })) {
    await tool(
      "esbuild",
      "users/program.mts",
      "--bundle",
      "--minify",
      "--platform=node",
      `--format=${format}`,
      `--outfile=${file}`,
    );
    assert.equal(await run(process.execPath, [file], { env }), "Ada Ada 3 1");
  }
});

test("the package works under Jest, with fake timers", async () => {
  const report = JSON.parse(await tool("jest", "--json", "--testRegex=users/jest.cjs", `--testTimeout=${PATIENCE_MS}`));
  assert.equal(report.numPassedTests, 3);
});

test("the store passes the suite of Keyv", async (t) => {
  // Some of its tests read a value that lives for only 100 ms.
  const report = JSON.parse(await tool("vitest", "run", "--dir=users", "--reporter=json", "--retry=5"));
  t.diagnostic(`${report.numPassedTests} of ${report.numTotalTests}`);
  assert.ok(report.success && report.numPassedTests > 0);
});

test("two instances of Next.js share pages, data and invalidations", async (t) => {
  fs.writeFileSync(`${cwd}/site/manual.cjs`, nextConfig);
  await run(`${cwd}/node_modules/.bin/next`, ["build"], { cwd: `${cwd}/site`, env });
  const rules = "~next:* +select +hoard.probe +eval +time +del +pexpire +@hash +@sortedset";
  await node.ask("ACL", "SETUSER", "site", "on", ">secret", ...rules.split(" "));

  async function startInstance(port) {
    fs.cpSync(`${cwd}/site/.next/standalone`, `${FOLDER}/${port}`, { recursive: true });
    const own = { HOSTNAME: "127.0.0.1", PORT: port, SCATTERHOARD_URL: `redis://site:secret@127.0.0.1:${node.port}/1` };
    const server = new Server(process.execPath, [`${FOLDER}/${port}/site/server.js`], { env: { ...env, ...own } });
    t.after(() => server.kill());
    await server.waitFor(`http://127.0.0.1:${port}/middleware`);
    return (path, options) => fetch(`http://127.0.0.1:${port}${path}`, options).then((reply) => reply.text());
  }
  const [first, second] = [await startInstance(PORT + 6), await startInstance(PORT + 7)];

  const late = JSON.parse(await first("/late", { method: "POST", body: `http://127.0.0.1:${PORT + 7}` }));
  assert.notEqual(late.nested, late.invalidated);

  for (const path of ["/page/a", "/data/b"]) {
    const read = async (instance) => /render-[\w-]{36}/.exec(await instance(path))[0];
    const sharedRenderAfter = (old) =>
      until(async () => {
        const render = await read(second);
        return render !== old && render === (await read(first)) && render;
      });
    let render = await sharedRenderAfter(undefined);
    const tag = path.at(-1);
    for (const invalidation of [{ tag, profile: { expire: 0 } }, { tag, profile: "max" }, { path }]) {
      await first("/invalidate", { method: "POST", body: JSON.stringify(invalidation) });
      render = await sharedRenderAfter(render);
    }
  }
});

test("an old release of Next.js gets a clear message", async () => {
  fs.mkdirSync(`${cwd}/old/node_modules/next`, { recursive: true });
  fs.writeFileSync(`${cwd}/old/node_modules/next/package.json`, '{ "version": "15.5.0" }');
  fs.writeFileSync(`${cwd}/old/server.cjs`, 'require("scatterhoard/next/handler")');
  await assert.rejects(run(process.execPath, ["old/server.cjs"], { cwd }), /supports Next.js from .* this is 15.5.0/);
});
