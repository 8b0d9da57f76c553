import assert from "node:assert/strict";
import { after, afterEach, test } from "node:test";
import * as fc from "./support/properties.js";

/** The package keeps the clock that it finds when it is imported. */
const realClock = Date.now;
let frozenMs;
Date.now = () => frozenMs ?? realClock();
const { CacheError, IdGenerator, InDoubt, NotDone, fromPrefixed, parseId, withPrefix } = await import("scatterhoard");
const { Lease } = await import("../dist/esm/ids/lease.js");
const { run } = await import("./support/caches.js");
const { Node, PATIENCE_MS, Relay, until } = await import("./support/servers.js");
Date.now = realClock;
afterEach(() => (frozenMs = undefined));

const node = await new Node(0).ready();
after(() => node.kill());

const AT_ONCE = { urls: node.url, firstUse: "useAtOnce", preferred: 3, leaseMs: 3600_000, timeoutMs: PATIENCE_MS };
const many = (generator, length) => Promise.all(Array.from({ length }, () => generator.next()));

async function claimOf(name, number = 3) {
  const stored = await node.ask("GET", `ids:${name}:${number}`);
  return { isHeld: stored.readBigUInt64LE(1) !== 0n, untilMs: Number(stored.readBigUInt64LE(9)) };
}

test("generators that start together get unique ids, also in memory and with fake timers", async ({ mock }) => {
  mock.timers.enable({ apis: ["Date"] });
  for (const urls of [node.url, "memory://"]) {
    const generators = [1, 2, 3].map(() => new IdGenerator({ ...AT_ONCE, urls, name: "together" }));
    const first = await Promise.all(generators.map((it) => many(it, 3)));
    assert.equal(new Set(first.flat().map((id) => parseId(id).number)).size, 3);
    assert.equal(new Set([...first.flat(), ...(await many(generators[0], 5000))]).size, 5009);
    await Promise.all(generators.map((it) => it.close()));
  }
});

test("close releases the worker id, and a program also ends without it", async () => {
  const config = { ...AT_ONCE, name: "closed" };
  const generator = await IdGenerator.lease(config);
  const last = await generator.next();
  await generator.close();
  assert.deepEqual(await claimOf("closed"), { isHeld: false, untilMs: parseId(last).unixMillis + 1 });
  const program = `import { IdGenerator } from "scatterhoard";
    console.log(String(await new IdGenerator(${JSON.stringify(config)}).next()))`;
  const next = await run(process.execPath, ["--input-type=module", "-e", program]);
  assert.ok(BigInt(next) > last && parseId(next).number === 3);
});

test("steps of the clock repeat no id", async () => {
  frozenMs = realClock();
  const generator = await IdGenerator.lease({ ...AT_ONCE, name: "clock" });
  assert.equal(parseId((await many(generator, 4095)).at(-1)).sequence, 4095);
  frozenMs -= 11;
  await assert.rejects(generator.next(), { name: "IdError", code: "ClockBack" });
  for (const stepMs of [1, 10]) {
    frozenMs += stepMs;
    assert.equal(generator.tryNext(), undefined);
  }
  frozenMs += 7200_000;
  assert.deepEqual(parseId(await generator.next()), { unixMillis: frozenMs, number: 3, sequence: 0 });
  assert.ok((await claimOf("clock")).untilMs > frozenMs);
  frozenMs = 0;
  await assert.rejects(generator.next(), { code: "NotInEpoch" });
  await generator.close();
});

test("ids stop in an outage, and continue after it", async () => {
  const relay = new Relay(4, node);
  const generator = new IdGenerator({ ...AT_ONCE, urls: relay.url, name: "outage", leaseMs: 1000, timeoutMs: 200 });
  let last = await until(() => generator.next());
  relay.cut();
  await until(() =>
    generator.next().then(
      (id) => void (last = id),
      (error) => error.code === "NoNumber",
    ),
  );
  assert.ok(parseId(last).unixMillis < (await claimOf("outage", parseId(last).number)).untilMs);
  relay.heal();
  assert.ok((await until(() => generator.next())) > last);
  await generator.close();
});

test("bad options and foreign keys are named", async () => {
  for (const bad of [{ name: "" }, { leaseMs: 10 }, { preferred: 1024 }, { firstUse: true }, { epochMs: "0" }]) {
    assert.throws(() => new IdGenerator({ ...AT_ONCE, name: "a", ...bad }), new RegExp(Object.keys(bad)));
  }
  await node.ask("SET", "ids:foreign:3", "text");
  await assert.rejects(IdGenerator.lease({ ...AT_ONCE, name: "foreign" }), /foreign value/);
});

test("parts and texts are those of Rust", () => {
  assert.deepEqual(parseId((7000n << 22n) | (5n << 12n) | 9n), { unixMillis: 1704067207000, number: 5, sequence: 9 });
  assert.equal(withPrefix(394718221504020480n, "feed"), "feed_0394718221504020480");
  assert.equal(fromPrefixed("my_feed_0394718221504020480", "my_feed"), 394718221504020480n);
  for (const text of ["post_1", "feed1", "feed_", "feed_+1", "feed_-1", "feed_1\n", `feed_${2n ** 63n}`]) {
    assert.throws(() => fromPrefixed(text, "feed"), TypeError);
  }
  assert.throws(() => parseId(2 ** 60), TypeError);
});

/** Steps of a lease, with a store that the test controls. All prefer one worker id, and the clock stands still. */
function simulate() {
  const store = { keys: new Map(), generation: 1, error: undefined };
  const execute = ([verb, key, value, , expected]) => {
    const old = store.keys.get(key);
    if (verb === "HOARD.PROBE") return [[0, 16383, store.generation]];
    if (verb === "HOARD.GET") return old ? ["value", old] : ["miss"];
    return (expected ? old?.equals(expected) : !old) ? store.keys.set(key, value) && "OK" : null;
  };
  const exchange = async ({ commands }) => {
    const replies = store.error instanceof NotDone ? [] : commands.map(execute);
    return store.error ? [store.error] : replies;
  };
  const config = { name: "a", epochMs: 0, preferred: 0, leaseMs: 2000, waitsForLostKeys: true };
  return { store, leases: [1, 2].map(() => new Lease(config, { exchange })) };
}

async function idAt(timeMs, lease) {
  frozenMs = timeMs;
  await lease.step().catch((error) => assert.ok(error instanceof CacheError, error));
  return lease.sequence.next(timeMs);
}

test("a worker id waits for the claims that the cluster may have lost", async ({ mock }) => {
  const uptime = process.uptime();
  mock.method(process, "uptime", () => uptime);
  const {
    store,
    leases: [first, second],
  } = simulate();
  for (const timeMs of [0, 2999]) assert.equal(await idAt(timeMs, first), undefined);
  assert.equal(await idAt(3000, first), 3000n << 22n);
  const replica = new Map(store.keys);
  assert.equal(await idAt(5000, second), 5000n << 22n);
  Object.assign(store, { keys: replica, generation: 2 });
  // The clock of the first is behind, and its key has its own claim again.
  for (const timeMs of [4500, 5000, 7499]) assert.equal(await idAt(timeMs, first), undefined);
  assert.equal(await idAt(7500, first), 7500n << 22n);
  assert.ok(store.keys.has("ids:a:recovery:200000"));
});

test("no id is repeated with wrong clocks and lost replies", async () => {
  const error = fc.constantFrom(undefined, undefined, new NotDone(), new InDoubt());
  const steps = fc.array(fc.tuple(fc.nat(1), fc.nat(3), error), { minLength: 30 });
  const property = fc.asyncProperty(steps, async (steps) => {
    const { store, leases } = simulate();
    const clocks = [0, 0];
    const ids = [];
    for (const [index, seconds, error] of steps) {
      store.error = error;
      ids.push(await idAt((clocks[index] += 1000 * seconds), leases[index]));
    }
    assert.deepEqual([...new Set(ids)].filter(Boolean), ids.filter(Boolean));
  });
  await fc.assert(property, { numRuns: 20 });
});
