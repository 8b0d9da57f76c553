// Compares hits with those of BentoCache and ioredis on Redis. It starts `HOARD_BIN` and `REDIS_BIN`.
import assert from "node:assert/strict";
import { BentoCache, bentostore } from "bentocache";
import { memoryDriver } from "bentocache/drivers/memory";
import { redisDriver } from "bentocache/drivers/redis";
import { Redis } from "ioredis";
import { Cache } from "../../dist/esm/index.js";
import { never } from "../support/caches.js";
import { FOLDER, Node, PORT, Server, until } from "../support/servers.js";

const ROUNDS = 15;
const ROUND_MS = 200;
const USER = { id: 17, name: "Ada Lovelace", email: "ada@example.com", isActive: true, roles: ["admin", "author"] };

const node = await new Node(0).ready();
const flags = ["--bind", "127.0.0.1", "--port", PORT + 5, "--dir", FOLDER];
const server = new Server(process.env.REDIS_BIN ?? "redis-server", flags);
await until(() => server.output.includes("Ready to accept"));

const redis = new Redis(PORT + 5, "127.0.0.1");
const store = bentostore()
  .useL1Layer(memoryDriver({ maxSize: "64mb" }))
  .useL2Layer(redisDriver({ connection: redis }));
const bento = new BentoCache({ default: "store", stores: { store } });
const remote = new Cache({ urls: `${node.url}/1`, name: "user" });
const near = new Cache({ urls: `${node.url}/1`, name: "user", nearBytes: 64 << 20 });
await Promise.all([bento.set({ key: "17", value: USER }), remote.set(17, USER)]);

/** Returns the microseconds per call. */
async function measure(read) {
  assert.deepEqual(await read(), USER);
  const start = performance.now();
  let count = 0;
  while (count % 50 !== 0 || performance.now() < start + ROUND_MS) {
    await read();
    count++;
  }
  return ((performance.now() - start) * 1000) / count;
}

/** Prints the medians of interleaved rounds. */
async function compare(title, own, peer) {
  const rounds = [];
  while (rounds.length < ROUNDS) rounds.push({ own: await measure(own), peer: await measure(peer) });
  const median = (side) => rounds.map((round) => round[side]).sort((a, b) => a - b)[ROUNDS >> 1];
  const ratio = median("own") / median("peer");
  console.log(`${title}: ${median("own").toFixed(2)} and ${median("peer").toFixed(2)} µs, ratio ${ratio.toFixed(2)}`);
}

await compare(
  "near hit, and BentoCache",
  () => near.getOrLoad(17, never),
  () => bento.getOrSet({ key: "17", factory: never }),
);
for (const [place, client] of Object.entries({ Redis: redis, "the node": new Redis(`${node.url}/1`) })) {
  await client.set("17", JSON.stringify(USER));
  const peer = async () => JSON.parse(await client.get("17"));
  await compare(`cluster hit, and ioredis on ${place}`, () => remote.getOrLoad(17, never), peer);
  client.disconnect();
}
await Promise.all([node.kill(), server.kill()]);
