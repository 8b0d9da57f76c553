// The keys, the values and the interface of release 0.1.4.
import assert from "node:assert/strict";
import buffer from "node:buffer";
import fs from "node:fs";
import net from "node:net";
import { after, beforeEach, test } from "node:test";
import { run, startLoad } from "./support/caches.js";
import { Release, dump, format, restore } from "./support/recordings.js";
import { Node, PATIENCE_MS, PORT, ROOT, until } from "./support/servers.js";
import { show } from "./support/values.js";

const node = await new Node(0, "--partitions", "1").ready();
Object.assign(process.env, { SCATTERHOARD_URL: node.url, SCATTERHOARD_TIMEOUT_MS: PATIENCE_MS });

const release = new Release("0.1.4");
const { TAGS, entries, open } = await import(`${release.folder}/entries.mjs`);
const next = await import(`${release.folder}/next.mjs`);
const writes = await import(`${release.folder}/writes.mjs`);

// Otherwise `show` has only the start of a buffer.
buffer.INSPECT_MAX_BYTES = Infinity;

const flush = () => node.ask("FLUSHDB");
beforeEach(flush);
after(() => node.kill());

test("the entries of the release are found, read and invalidated", async () => {
  const recorded = release.read("entries");
  for (const { label, value, negativeKey, tags, load, invalidate } of entries(node.url)) {
    await restore(node, recorded[label], tags);
    const found = await load(() => assert.fail(`${label} is a miss`));
    assert.equal(show(found), show(value), label);
    await invalidate();
    assert.deepEqual(await dump(node, negativeKey), {}, label);
  }
});

for (const method of ["load", "set"]) {
  test(`a ${method} writes the entries of the release`, async () => {
    const written = {};
    for (const entry of entries(node.url)) {
      await (entry[method] ?? entry.load)(() => entry.value);
      written[entry.label] = await dump(node, entry.negativeKey);
      await flush();
    }
    release.compare("entries", written);
  });
}

test("entries have the tags that the release invalidates", async () => {
  for (const { label, value, negativeKey, tags = [], load } of entries(node.url)) {
    for (const tag of tags) {
      await load(() => value);
      assert.notDeepEqual(await dump(node, negativeKey), {}, label);
      await node.ask("HOARD.INVALIDATE", "TAG", Buffer.from(tag));
      assert.deepEqual(await dump(node, negativeKey), {}, label);
    }
  }
});

test("a slow load stores the marker of the release, which is no value", async () => {
  let marker;
  // On a busy machine, a short lease may end before the marker is stored.
  for (let leaseMs = 500; !marker && leaseMs < PATIENCE_MS; leaseMs *= 5) {
    const load = await startLoad(open(node.url, { name: "slow", leaseMs }), 1, { tags: TAGS });
    const deadline = performance.now() + leaseMs;
    await until(async () => (marker = await node.ask("GET", "slow:1")) || performance.now() > deadline);
    load.resolve(1);
    await load.result;
    await flush();
  }
  release.compare("marker", { "slow:1": { bytes: format(marker) } });
  await restore(node, release.read("marker"));
  const warnings = [];
  assert.equal(await open(node.url, { name: "slow", onWarning: (it) => warnings.push(it) }).get(1), undefined);
  assert.deepEqual(warnings, []);
});

test("the handlers of Next.js read the entries and the journal of the release", async () => {
  const recorded = release.read("next");
  await restore(node, recorded);
  const recordedMs = recorded["next:journal"].members[0][1] / 1000;
  for (const { key, state = "fresh", read } of next.entries) {
    const hit = await read();
    assert.equal(hit ? (hit.isStale ? "stale" : "fresh") : "expired", state, key);
    if (state === "fresh") assert.ok(Math.abs(hit.modifiedMs - recordedMs) < PATIENCE_MS, key);
  }
  await next.invalidate();
  for (const { key, hasTags, read } of next.entries) assert.equal(!(await read()), hasTags, key);
});

test("the handlers of Next.js write the entries and the journal of the release", async () => {
  await next.write();
  release.compare("next", await dump(node));
});

test("a program for the release compiles and runs, as an ES module and as CommonJS", async () => {
  const cwd = release.folder;
  fs.copyFileSync(`${cwd}/program.mts`, `${cwd}/program.cts`);
  const flags = "--strict --skipLibCheck --module node16 --lib es2023 --types node program.mts program.cts";
  await run(`${ROOT}/client/js/node_modules/.bin/tsc`, flags.split(" "), { cwd });
  for (const file of ["program.mjs", "program.cjs"]) {
    const urls = [`${node.url}/1`, `redis://127.0.0.1:${PORT + 8}`];
    assert.equal(await run(process.execPath, [file, ...urls], { cwd }), "done");
  }
});

test("rows and operations are sent as the release sent them", async (t) => {
  let output = "";
  const monitor = net.connect(node.port, "127.0.0.1").on("data", (text) => (output += text));
  t.after(() => monitor.destroy());
  monitor.write("MONITOR\r\n");
  await until(() => output.startsWith("+OK"));
  await writes.write(`${node.url}/2`);
  await node.ask("GET", "end");
  await until(() => output.includes('"end"'));
  const commands = Array.from(output.matchAll(/("HOARD.WRITE" .*) "ID" \S+ \S+(.*)/g), ([, row, change]) =>
    JSON.parse(`[${(row + change).replaceAll('" "', '","').replaceAll("\\x", "\\u00")}]`),
  );
  release.compare("writes", { ...commands });
});
