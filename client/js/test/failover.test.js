import assert from "node:assert/strict";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { InDoubt, NotDone } from "scatterhoard";
import { NEAR, nearHit, open } from "./support/caches.js";
import { Database, posts } from "./support/database.js";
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

/** Adds likes through all nodes. The returned function stops that, and checks the database. */
async function startLikes(t, queue) {
  const database = new Database(
    nodes.map((node) => node.url),
    queue,
  );
  const counts = { acknowledged: 0, inDoubt: 0 };
  let isRunning = true;
  t.after(() => (isRunning = false));
  async function like(_, id) {
    // Different timeouts give separate connections.
    const writes = database.open({ timeoutMs: 1000 + id });
    while (isRunning) {
      try {
        await writes.add(posts.row(id).orInsert(), "likes");
        counts.acknowledged++;
      } catch (error) {
        if (error instanceof InDoubt) counts.inDoubt++;
        else if (!(error instanceof NotDone)) throw error;
      }
    }
  }
  const producers = Promise.all(Array.from({ length: 8 }, like));
  await until(() => counts.acknowledged > 0);
  return async () => {
    isRunning = false;
    await producers;
    const worker = database.startWorker();
    await database.written(0).finally(() => worker.kill());
    const { likes } = database.get("SELECT sum(likes) AS likes FROM posts");
    t.diagnostic(`${likes} likes for ${JSON.stringify(counts)}`);
    assert.ok(counts.acknowledged <= likes && likes <= counts.acknowledged + counts.inDoubt);
  };
}

for (const signal of ["SIGSTOP", "SIGKILL"]) {
  test(`no hit is staler than the bound, and each like counts once, when the leader gets ${signal}`, async (t) => {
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

    const checkLikes = await startLikes(t, signal);
    leader.child.kill(signal);
    await until(() => writer.set(1, "new").then(() => true));
    const writtenAt = performance.now();
    await sleep(2 * BOUND_MS);
    if (signal === "SIGSTOP") leader.child.kill("SIGCONT");
    await checkLikes();
    const reachable = readers.filter((_, index) => signal === "SIGSTOP" || nodes[index] !== leader);
    for (const reader of reachable) assert.equal(await nearHit(reader, 1), "new");
    assert.ok(lastOldReadAt <= writtenAt + BOUND_MS);
  });
}
