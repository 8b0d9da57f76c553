// Measures one library for `scripts/bench --only libraries`: node rates.js LIBRARY
// For each input line "URL SECONDS", deletes all keys of that database, and prints the requests or jobs per second.
// Any error ends the process.

import { createInterface } from 'node:readline';

import { Queue, Worker } from 'bullmq';
import { RedisStore } from 'connect-redis';
import Redis from 'ioredis';
import flexible from 'rate-limiter-flexible';
import { createClient } from 'redis';

const TASKS = 64;
const PRODUCERS = 16;
const WORKER_CONCURRENCY = 32;
const USERS = 2000;
const VALUE = 'x'.repeat(100);
const SESSION = { cookie: { maxAge: 3_600_000 }, value: VALUE };

const times = (count, task) => Promise.all(Array.from({ length: count }, (_, index) => task(index)));
const randomUser = () => Math.floor(Math.random() * USERS);

function fail(error) {
  console.error(error);
  process.exit(1);
}

function found(value) {
  if (!value) throw new Error('a key was missing');
  return value;
}

// Repeats a request in concurrent tasks. Returns the completed requests per second.
async function rate(tasks, seconds, request) {
  const start = performance.now();
  let count = 0;
  await times(tasks, async () => {
    for (; performance.now() - start < 1000 * seconds; count++) await request();
  });
  return (1000 * count) / (performance.now() - start);
}

// A random half of the requests reads another key first. Otherwise all tasks run in lockstep, and reads and writes
// never alternate on the connection.
function mixedRate(client, seconds, request) {
  return rate(TASKS, seconds, async () => {
    if (Math.random() < 0.5) found(await client.get(`user:${randomUser()}`));
    await request(randomUser());
  });
}

const libraries = {
  async 'connect-redis'(_ioredis, seconds, url) {
    const client = await createClient({ url }).on('error', fail).connect();
    const store = new RedisStore({ client });
    await times(USERS, (user) => store.set(user, SESSION));
    const result = await mixedRate(client, seconds, async (user) => store.touch(user, found(await store.get(user))));
    await client.close();
    return result;
  },

  ioredis(client, seconds) {
    return mixedRate(client, seconds, async (user) => {
      found(await client.get(`user:${user}`));
      if (Math.random() < 0.1) await client.set(`user:${user}`, VALUE);
    });
  },

  'rate-limiter-flexible'(client, seconds) {
    const limiter = new flexible.RateLimiterRedis({ storeClient: client, points: 1e9, duration: 3600 });
    return mixedRate(client, seconds, async (user) => {
      await limiter.consume(user);
      found(await client.get(`user:${user}`));
    });
  },

  // The time includes the jobs that still wait when the producers stop.
  async BullMQ(_ioredis, seconds, url) {
    const connection = { url };
    const queue = new Queue('rates', { connection }).on('error', fail);
    const worker = new Worker('rates', async () => {}, { connection, concurrency: WORKER_CONCURRENCY });
    let added = 0;
    let completed = 0;
    worker.on('error', fail).on('completed', () => completed++);
    await Promise.all([queue.waitUntilReady(), worker.waitUntilReady()]);
    const start = performance.now();
    await rate(PRODUCERS, seconds, () => queue.add('run', { value: VALUE, number: added++ }, { removeOnComplete: true }));
    while (completed < added) await new Promise((resolve) => worker.once('completed', resolve));
    const result = (1000 * completed) / (performance.now() - start);
    await Promise.all([queue.close(), worker.close()]);
    return result;
  },
};

for await (const line of createInterface({ input: process.stdin })) {
  const [url, seconds] = line.split(' ');
  const client = new Redis(url).on('error', fail);
  await client.flushdb();
  await times(USERS, (user) => client.set(`user:${user}`, VALUE));
  const result = await libraries[process.argv[2]](client, Number(seconds), url);
  await client.quit();
  console.log(String(result));
}
