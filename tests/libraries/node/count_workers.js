// Checks that getWorkers() of BullMQ finds the workers of all nodes through each node. Usage: count_workers.js URL...

import assert from 'node:assert/strict';

import { Queue, Worker } from 'bullmq';

const options = process.argv.slice(2).map((url) => ({ connection: { url } }));
const workers = options.map((it) => new Worker('counted', async () => {}, it));
await Promise.all(workers.map((worker) => worker.waitUntilReady()));
for (const it of options) {
  const found = await new Queue('counted', it).getWorkers();
  assert.equal(new Set(found.map((worker) => worker.id)).size, workers.length, it.connection.url);
}
process.exit(0);
