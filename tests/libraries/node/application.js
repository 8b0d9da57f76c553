// Runs all workloads concurrently, and prints their operations for ../run.py.

import { setTimeout as sleep } from 'node:timers/promises';

import { now, workloads } from './workloads.js';

// Leaves enough CPU for three debug builds on two cores.
const PAUSE_MS_MAX = 150;

async function repeat({ name, kind, create }) {
  let operation;
  for (;;) {
    const record = { workload: name, kind, start: now() };
    try {
      operation ??= await create();
      record.result = await operation();
    } catch (error) {
      record.error = `${error.constructor.name}: ${error.message}`;
    }
    console.log(JSON.stringify({ ...record, end: now() }));
    await sleep(Math.random() * PAUSE_MS_MAX);
  }
}

console.log(JSON.stringify(workloads.map(({ name }) => name)));
await Promise.all(workloads.map(repeat));
