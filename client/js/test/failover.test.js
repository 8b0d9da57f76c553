import assert from "node:assert/strict";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { NEAR, nearHit, open } from "./support/caches.js";
import { Node, PORT, until } from "./support/servers.js";

const BOUND_MS = 200;
const peers = [1, 2, 3].map((offset) => `127.0.0.1:${PORT + offset + 10_000}`);
const nodes = [1, 2, 3].map((offset) => new Node(offset, "--partitions", "3", "--join", peers.join()));
after(() => Promise.all(nodes.map((node) => node.kill())));

async function canLoseNode() {
  for (const node of nodes) {
    await node.ready();
    const { not_ready } = await (await fetch(`${node.http}/api/status?cluster`)).json();
    if (not_ready?.length) return false;
  }
  return true;
}

async function leaderOf(name) {
  const fields = (await nodes[0].ask("HOARD.INSPECT", name)).map(String);
  return nodes.find((_, index) => fields[fields.indexOf("leader") + 1] === `n${index + 1}`);
}

for (const signal of ["SIGSTOP", "SIGKILL"]) {
  test(`no hit is staler than the bound when the leader gets ${signal}`, async (t) => {
    await until(canLoseNode);
    const writer = open(
      // With the addresses of the readers, its writes would end their hits directly.
      nodes.map((node) => `redis://localhost:${node.port}`),
      { timeoutMs: 1000 },
    );
    await until(() => writer.set(1, "old").then(() => true));
    const leader = await until(() => leaderOf(`${writer.name}:1`));
    const readers = nodes.map((node) => writer.twin({ ...NEAR, urls: node.url }));
    for (const reader of readers) await nearHit(reader, 1);

    // The reads overlap, so that a reader whose node hangs still asks its near cache.
    let lastOldReadAt = 0;
    const reading = setInterval(() => {
      const startedAt = performance.now();
      const record = (value) => value === "old" && (lastOldReadAt = Math.max(lastOldReadAt, startedAt));
      for (const reader of readers) reader.get(1).then(record, () => {});
    }, 40);
    t.after(() => clearInterval(reading));
    await until(() => lastOldReadAt);

    leader.child.kill(signal);
    await until(() => writer.set(1, "new").then(() => true));
    const writtenAt = performance.now();
    await sleep(2 * BOUND_MS);
    if (signal === "SIGSTOP") leader.child.kill("SIGCONT");
    const reachable = readers.filter((_, index) => signal === "SIGSTOP" || nodes[index] !== leader);
    for (const reader of reachable) assert.equal(await nearHit(reader, 1), "new");
    assert.ok(lastOldReadAt <= writtenAt + BOUND_MS);
  });
}
