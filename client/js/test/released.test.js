// The keys and the values of earlier releases.
import assert from "node:assert/strict";
import buffer from "node:buffer";
import net from "node:net";
import { after, beforeEach, test } from "node:test";
import { run, startLoad } from "./support/caches.js";
import { Database } from "./support/database.js";
import { Release, dump, format, restore } from "./support/recordings.js";
import { Node, PATIENCE_MS, until } from "./support/servers.js";
import { show } from "./support/values.js";

const node = await new Node(0, "--partitions", "1").ready();
Object.assign(process.env, {
  SCATTERHOARD_URL: node.url,
  SCATTERHOARD_NAME: "next",
  SCATTERHOARD_TIMEOUT_MS: PATIENCE_MS,
});

const releases = { "0.1.4": new Release("0.1.4"), "0.1.5": new Release("0.1.5"), "0.1.6": new Release("0.1.6") };
const programs = {};
for (const [version, { folder }] of Object.entries(releases)) programs[version] = await import(`${folder}/entries.mjs`);
// Release 0.1.6 stores the same entries for Next.js as 0.1.5.
const nextPrograms = {};
for (const version of ["0.1.4", "0.1.5"]) nextPrograms[version] = await import(`${releases[version].folder}/next.mjs`);

// Otherwise `show` has only the start of a buffer.
buffer.INSPECT_MAX_BYTES = Infinity;

const flush = () => node.ask("FLUSHDB");
beforeEach(flush);
after(() => node.kill());

for (const [version, release] of Object.entries(releases)) {
  const { entries } = programs[version];

  test(`the entries of release ${version} are found, read and invalidated`, async () => {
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
    test(`a ${method} writes the entries of release ${version}`, async () => {
      const written = {};
      for (const entry of entries(node.url)) {
        await (entry[method] ?? entry.load)(() => entry.value);
        written[entry.label] = await dump(node, entry.negativeKey);
        await flush();
      }
      release.compare("entries", written);
    });
  }

  test(`entries have the tags that release ${version} invalidates`, async () => {
    for (const { label, value, negativeKey, tags = [], load } of entries(node.url)) {
      for (const tag of tags) {
        await load(() => value);
        assert.notDeepEqual(await dump(node, negativeKey), {}, label);
        await node.ask("HOARD.INVALIDATE", "TAG", Buffer.from(tag));
        assert.deepEqual(await dump(node, negativeKey), {}, label);
      }
    }
  });
}

for (const [version, next] of Object.entries(nextPrograms)) {
  const release = releases[version];

  test(`the handlers of Next.js read the entries and the journal of release ${version}`, async () => {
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

  test(`the handlers of Next.js write the entries and the journal of release ${version}`, async () => {
    await next.write();
    release.compare("next", await dump(node));
  });
}

test("a slow load stores the marker of release 0.1.4, which is no value", async () => {
  const release = releases["0.1.4"];
  const { TAGS, open } = programs["0.1.4"];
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

test("rows and operations are sent as release 0.1.4 sent them", async (t) => {
  const release = releases["0.1.4"];
  const writes = await import(`${release.folder}/writes.mjs`);
  let output = "";
  const monitor = net.connect(node.port, "127.0.0.1").on("data", (text) => (output += text));
  t.after(() => monitor.destroy());
  monitor.write("MONITOR\r\n");
  await until(() => output.startsWith("+OK"));
  // The program names one row by 17 and by "17". It repeats its second write until a worker has taken the first.
  const worker = new Database([`${node.url}/2`]).startWorker();
  t.after(() => worker.kill());
  await writes.write(`${node.url}/2`);
  await node.ask("GET", "end");
  await until(() => output.includes('"end"'));
  const distinct = new Map(output.matchAll(/("HOARD.WRITE" .*) "ID" \S+ \S+(.*)/g).map((it) => [it[0], it]));
  const commands = Array.from(distinct.values(), ([, row, change]) =>
    JSON.parse(`[${(row + change).replaceAll('" "', '","').replaceAll("\\x", "\\u00")}]`),
  );
  release.compare("writes", { ...commands });
});

async function generateIds(laterMs) {
  const printed = await run(process.execPath, [`${releases["0.1.5"].folder}/ids.mjs`, node.url, String(laterMs)]);
  return printed.split(" ");
}

test("generators create the ids and the claims of release 0.1.5", async () => {
  const ids = await generateIds(0);
  const claims = Object.entries(await dump(node)).map(([key, { bytes }]) => [key, { claim: bytes }]);
  releases["0.1.5"].compare("ids", { ids, ...Object.fromEntries(claims) });
});

test("generators take a worker id of release 0.1.5 only after its release, or the end of its lease", async () => {
  const { ids, ...claims } = releases["0.1.5"].read("ids");
  for (const [laterMs, workerIds] of [
    [1, [8, 8, 9]],
    [599_999, [8, 8, 9]],
    [600_000, [7, 7, 8]],
  ]) {
    await flush();
    for (const [key, { claim }] of Object.entries(claims)) await restore(node, { [key]: { bytes: claim } });
    const later = (await generateIds(laterMs)).map(BigInt);
    assert.deepEqual(
      later.map((it) => Number((it >> 12n) & 1023n)),
      workerIds,
    );
    assert.ok(later.every((it) => it > BigInt(ids.at(-1))));
  }
});
