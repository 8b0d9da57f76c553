// Producers and workers of job queues for Node.js; see ../job_queue.py. Usage: queues.js LIBRARY producer|worker

import { createInterface } from 'node:readline';

const url = process.env.REDIS_URL;
const log = (error) => console.error(String(error));
const run = async (job) => console.log(`ran ${job.id}`);

const libraries = {
  // ioredis with Sentinel; see ../sentinel.py. It must discover the other ports.
  async stream() {
    const { default: Redis } = await import('ioredis');
    const sentinels = [{ host: '127.0.0.1', port: parseInt(process.env.SENTINEL_PORTS) }];
    const client = new Redis({ sentinels, name: 'mymaster', failoverDetector: true }).on('error', log);
    return {
      enqueue: (id) => client.xadd('ioredis', '*', 'job', id),
      async work() {
        for (let last = '0'; ; ) {
          const streams = await client.xread('BLOCK', 0, 'STREAMS', 'ioredis', last).catch(log);
          for (const [entry, [, id]] of streams?.[0][1] ?? []) {
            await run({ id });
            last = entry;
          }
        }
      },
    };
  },

  async bull() {
    const { default: Queue } = await import('bull');
    const queue = new Queue('bull', url).on('error', log);
    return { enqueue: (jobId, delay) => queue.add({}, { jobId, delay }), work: () => queue.process(run) };
  },

  async bullmq() {
    const { Queue, Worker } = await import('bullmq');
    const queue = new Queue('bullmq', { connection: { url } }).on('error', log);
    return {
      enqueue: (jobId, delay) => queue.add('run', {}, { jobId, delay }),
      work: () => new Worker('bullmq', run, { connection: { url } }).on('error', log),
    };
  },

  async 'bee-queue'(isWorker) {
    const { default: Queue } = await import('bee-queue');
    const queue = new Queue('bee', { redis: { url }, isWorker, activateDelayedJobs: isWorker }).on('error', log);
    return {
      enqueue: (id, delay) => queue.createJob({}).setId(id).delayUntil(Date.now() + delay).save(),
      work: () => {
        queue.process(run);
        return queue.checkStalledJobs(queue.settings.stallInterval);
      },
    };
  },
};

const [library, role] = process.argv.slice(2);
const { enqueue, work } = await libraries[library](role === 'worker');
if (role === 'worker') {
  await work();
} else {
  for await (const line of createInterface({ input: process.stdin })) {
    const [id, seconds] = line.split(' ');
    console.log(await enqueue(id, 1000 * seconds).then(() => 'ok', (error) => JSON.stringify(String(error))));
  }
}
