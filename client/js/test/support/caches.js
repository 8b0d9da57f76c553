/** Caches, loaders and programs for the tests. */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { randomUUID } from "node:crypto";
import { promisify } from "node:util";
import { Cache } from "scatterhoard";
import { PATIENCE_MS, ROOT, until } from "./servers.js";

export const NEAR = { nearBytes: 1 << 20 };

/** Returns a cache with a new name, which does not time out on a slow machine. `twin` opens another with this name. */
export function open(urls, options = {}) {
  const warnings = [];
  const all = { urls, name: randomUUID(), timeoutMs: PATIENCE_MS, leaseMs: 600_000, ...options };
  const cache = new Cache({ ...all, onWarning: (message) => warnings.push(message) });
  return Object.assign(cache, { name: all.name, warnings, twin: (others) => open(urls, { ...all, ...others }) });
}

export const never = () => assert.fail("the loader must not run");

/** Starts a load, and waits until its loader runs. The test ends the loader with `resolve` or `reject`. */
export async function startLoad(cache, key, options) {
  const { promise, resolve, reject } = Promise.withResolvers();
  const started = Promise.withResolvers();
  const loader = (context) => {
    started.resolve(context);
    return promise;
  };
  const result = cache.getOrLoad(key, loader, options);
  return { result, resolve, reject, ...(await started.promise) };
}

/** Reads a key until the near cache answers. */
export async function nearHit(cache, key) {
  const { value } = await until(async () => {
    const { nearHits } = cache.stats();
    await cache.get(key);
    const value = await cache.get(key);
    return cache.stats().nearHits > nearHits && { value };
  });
  return value;
}

/** Returns the output of a program. */
export async function run(program, args, options) {
  // With this variable, Node.js would report to the test runner.
  const env = { ...process.env, NODE_TEST_CONTEXT: undefined, ...options?.env };
  const { stdout } = await promisify(execFile)(program, args, { cwd: `${ROOT}/client/js`, ...options, env });
  return stdout.trim();
}

/** The same for code that uses the Python package. */
export function runPython(program) {
  const python = process.env.HOARD_TEST_PYTHON ?? `${ROOT}/target/python-client/venv/bin/python`;
  return run(python, ["-B", "-c", program], { env: { PYTHONPATH: `${ROOT}/client/python/src` } });
}

/** Returns the arguments of Node.js for a script that has a `cache`. */
export function scriptWith(options, body) {
  const all = JSON.stringify({ timeoutMs: PATIENCE_MS, leaseMs: 600_000, ...options });
  return [
    "--input-type=module",
    "-e",
    `import { Cache } from "scatterhoard"; const cache = new Cache(${all}); ${body}`,
  ];
}
