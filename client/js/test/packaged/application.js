/** Installs the tarball of `npm pack` in a copy of this folder, outside the checkout. Run `npm ci` here first. */
import fs from "node:fs";
import { run } from "../support/caches.js";
import { exampleOf } from "../support/manual.js";
import { FOLDER, Node, PATIENCE_MS, PORT } from "../support/servers.js";

export const cwd = `${FOLDER}/application`;
fs.cpSync(import.meta.dirname, cwd, { recursive: true, verbatimSymlinks: true });
const tarball = await run("npm", ["pack", "--silent", "--pack-destination", cwd]);
await run("npm", ["install", "--offline", "--ignore-scripts", "--no-audit", `./${tarball}`], { cwd });

export const node = await new Node(0).ready();

export const env = {
  ...process.env,
  SCATTERHOARD_URL: `${node.url}/1`,
  SCATTERHOARD_NAME: "next",
  SCATTERHOARD_TIMEOUT_MS: PATIENCE_MS,
  NEXT_TELEMETRY_DISABLED: "1",
};

fs.writeFileSync(`${cwd}/metrics.mjs`, exampleOf("monitoring", "metrics.mjs").replace("9464", PORT + 9));

/** These variables give a program the SDK of OpenTelemetry. */
export const WITH_SDK = { NODE_OPTIONS: `--require ${cwd}/users/tracing.cjs --import ${cwd}/metrics.mjs` };
export const scrape = async () => (await fetch(`http://127.0.0.1:${PORT + 9}/metrics`)).text();

/** Returns the spans that a server has ended, each with its parent if that has ended too. */
export function spansOf(server) {
  const spans = Array.from(server.output.matchAll(/^\{"name".*\n/gm), ([line]) => JSON.parse(line));
  return spans.map((span) => ({ ...span, parent: spans.find((it) => it.id === span.parent) }));
}
