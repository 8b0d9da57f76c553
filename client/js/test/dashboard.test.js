import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, test } from "node:test";
import { run, runPython } from "./support/caches.js";
import { exampleOf } from "./support/manual.js";
import { Node, PATIENCE_MS, PORT, ROOT } from "./support/servers.js";

const node = await new Node(0).ready();
after(() => node.kill());

const { panels } = JSON.parse(readFileSync(`${ROOT}/docs/monitoring/libraries.json`, "utf8"));
const exporterOf = (file) => exampleOf("monitoring", file).replace("9464", PORT + 9);
const url = `http://127.0.0.1:${PORT + 9}/metrics`;

/** Each query needs a series with the labels that it groups by, and the values that it selects. */
function checkQueries(page) {
  for (const { expr } of panels.flatMap((it) => it.targets)) {
    const selections = [...expr.matchAll(/by \((.*?)\).*?(scatterhoard_\w+\{)(.*?)\}/g)];
    assert.equal(selections.length, expr.split("{").length - 1, expr);
    for (const [, groups, name, selector] of selections) {
      const labels = [...groups.split(", ").map((it) => `${it}="`), ...(selector.match(/\w+="\w+"/g) ?? [])];
      const fits = (line) => line.startsWith(name) && labels.every((it) => line.includes(it));
      assert.ok(page.split("\n").some(fits), `${expr} finds nothing in:\n${page}`);
    }
  }
}

test("the manual's exporter for Node.js shows the series of the dashboard", async () => {
  const program = `${exporterOf("metrics.mjs")}
    import { Cache, Table, Writes } from "scatterhoard";
    const options = { urls: "${node.url}", timeoutMs: ${PATIENCE_MS}, metrics: true };
    await new Cache({ ...options, name: "js" }).getOrLoad(1, () => 1);
    await new Writes(options).add(new Table("posts", { id: "integer" }).row(1), "likes", 1);
    console.log(await (await fetch("${url}")).text());`;
  checkQueries(await run(process.execPath, ["--input-type=module", "-e", program]));
});

test("the manual's exporter for Python shows the series of the dashboard", async () => {
  const program = `${exporterOf("metrics.py")}
from urllib.request import urlopen
from scatterhoard import Cache, Table, Writes
options = dict(timeout=${PATIENCE_MS / 1000}, metrics=True)
cache = Cache("${node.url}", name="python", **options)
cache.get_or_load(1, lambda: 1)
Writes("${node.url}", **options).add(Table("posts", {"id": int}).row(1), "likes", 1)
print(urlopen("${url}").read().decode())`;
  checkQueries(await runPython(program));
});
