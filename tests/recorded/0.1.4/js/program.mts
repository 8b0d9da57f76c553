/**
 * Uses the whole interface of the package for Node.js 0.1.4. It must keep running and passing `tsc --strict`, as an
 * ES module and as CommonJS.
 *
 * node program.mjs redis://127.0.0.1:6379/1 URL_WITHOUT_A_SERVER
 */
import assert from "node:assert/strict";
import { Keyv } from "keyv";
import * as hoard from "scatterhoard";
import { Cache, Json, KeyvScatterhoard, Table, Writes } from "scatterhoard";

class User {
  constructor(readonly name: string) {}
}

const [url, closed] = process.argv.slice(2);
const name = `program_${process.pid}`;
const timeoutMs = 90_000;
const { signal } = new AbortController();
const ada = new User("Ada");
const user: hoard.CustomType = {
  is: (it) => it instanceof User,
  encode: (it: User) => it.name,
  decode: (it: string) => new User(it),
};

/** Also checks the declared type of a result. */
function expect<T>(actual: NoInfer<T>, expected: T): void {
  assert.deepEqual(actual, expected);
}

function optionsOf(urls: string, compression: hoard.Compression): hoard.CacheOptions {
  return {
    urls: [urls] as const,
    name,
    ttlMs: 600_000,
    softTtlMs: 500_000,
    backgroundReload: true,
    notFoundTtlMs: 600_000,
    jitter: 0.1,
    nearBytes: 1 << 20,
    maxStalenessMs: 200,
    leaseMs: 600_000,
    timeoutMs,
    degradedLoadsMax: 4,
    pendingInvalidationsMax: 100,
    pendingWriteBytesMax: 1 << 20,
    compression,
    types: { user },
    onWarning: (message: string) => console.error(message),
  };
}

async function withValues(cache: Cache<User>): Promise<void> {
  const lifetime: hoard.SetOptions = { ttlMs: Infinity, softTtlMs: 600_000, tags: ["users"] as const };
  const options: hoard.LoadOptions = { ...lifetime, signal };
  const keys: hoard.Key[] = ["a", 1, 2n, true, Uint8Array.of(1), ["a", [1]]];
  const load = async (context: hoard.LoaderContext) => (context.signal.aborted ? assert.fail() : ada);
  expect<User>(await cache.getOrLoad(17, load, options), ada);
  expect<User | undefined>(await cache.getOrLoad(18, () => undefined), undefined);
  const loadMany = (missing: number[]) => new Map(missing.map((id) => [id, ada]));
  const found: Map<number, User> = await cache.getOrLoadMany(new Set([17, 18, 19]), loadMany, options);
  expect([...found.keys()], [17, 19]);
  await cache.invalidateTag("others", "users");
  expect<User | undefined>(await cache.get("17"), undefined);
  await cache.setMany(
    keys.map((key) => [key, ada]),
    lifetime,
  );
  expect<Map<string, User>>(await cache.getMany(["a", "b"]), new Map([["a", ada]]));
  expect<boolean>(await cache.delete("a"), true);
  expect<number>(await cache.deleteMany(keys), 5);
  // @ts-expect-error The value has another type.
  await assert.rejects(cache.set(1, Symbol()), TypeError);
  await cache.set(1, ada, lifetime);
  await cache.clear();
  expect<User | undefined>(await cache.get(1), undefined);
  const stats: hoard.Stats = cache.stats();
  const reads: number[] = [stats.nearHits, stats.clusterHits, stats.misses];
  assert.ok([...reads, stats.evictions, stats.nearCount, stats.nearBytes].every(Number.isInteger));
  expect([stats.loads, stats.loadFailures, stats.degradedLoads, stats.pendingInvalidations], [3, 0, 0, 0]);
  await cache.close();
}

async function withFunctions(cache: Cache): Promise<void> {
  let count = 0;
  expect<number>(await cache.getOrLoad("count", () => 3), 3);
  const next: hoard.CachedFunction<[number], number> = cache.cached("next", async (step: number) => (count += step));
  expect([await next(1), await next(1), await next.invalidate(1), await next(1)], [1, 1, true, 2]);
  const options: hoard.CachedOptions<[string], User> = {
    key(word) {
      return [this.name, word];
    },
    tags: (word) => [word],
    ttlMs: 600_000,
    softTtlMs: 500_000,
  };
  function greet(this: User, word: string): string {
    return `${word}, ${this.name}`;
  }
  const cached = cache.cached("greet", greet, options);
  expect<string>(await cached.call(ada, "Hello"), "Hello, Ada");
  expect<boolean>(await cached.invalidate.call(ada, "Hello"), true);
}

async function withKeyv(options: hoard.KeyvScatterhoardOptions): Promise<void> {
  const store = new KeyvScatterhoard(options);
  const keyv = new Keyv<number>({ store, namespace: "users" });
  await keyv.set("a", 1, 600_000);
  expect<number | undefined>(await keyv.get("a"), 1);
  expect<string | undefined>(store.namespace, "users");
  expect<boolean>(await store.set("b", 2), true);
  await store.setMany([{ key: "c", value: 3, ttl: 600_000 }]);
  expect([await store.get<number>("b"), ...(await store.getMany<number>(["c", "d"]))], [2, 3, undefined]);
  expect([await store.has("b"), ...(await store.hasMany(["c", "d"]))], [true, true, false]);
  expect([await store.delete("b"), await store.deleteMany(["c"])], [true, true]);
  await store.clear();
  expect(await keyv.has("a"), false);
  await store.disconnect();
}

/** The queue has no worker. */
async function withWrites(settings: hoard.WritesOptions): Promise<void> {
  const writes = new Writes(settings);
  const options: hoard.WriteOptions = { signal };
  const types: hoard.KeyType[] = [
    "integer",
    "text",
    "bytes",
    "boolean",
    "uuid",
    "decimal",
    "date",
    "time",
    "timestamp",
  ];
  const values: hoard.KeyValue[] = ["17", 17, 17n, true, Uint8Array.of(1), new Date(0)];
  const posts = new Table("posts", { id: types[0] }, { group: "integer" });
  const row: hoard.Row = posts.row(values[0]).withGroup(values[1]);
  expect<(string | undefined)[]>([row.table.name, posts.key.id, posts.group], ["posts", "integer", "integer"]);
  const missing = (bucket: string): hoard.Selected => (bucket ? [undefined, null] : assert.fail());
  await writes.waitUntilWritten({ timeoutMs, signal });
  await writes.set(row.orInsert({ title: "Tea" }), "likes", 2, options);
  await writes.mul(row, "likes", 3n, options);
  await writes.add(row, "likes", 3, options);
  await writes.add(posts.row({ id: 17n }).withGroup("17").orInsert(), "likes");
  await writes.clear(row, "tags", options);
  for (const tag of "ab") await writes.push(row, "tags", tag, options);
  await writes.remove(row, "tags", "a", options);
  await writes.merge(row, "meta", { a: 1, b: 2 }, options);
  await writes.setMember(row, "meta", 3, null, options);
  await writes.removeMember(row, "meta", "a", options);
  const loaded: Record<string, unknown> | undefined = await writes.load(row, missing, options);
  assert.deepEqual(loaded, { id: 17, title: "Tea", likes: 10, tags: ["b"], meta: { b: 2, 3: null } });
  await writes.delete(row, options);
  assert.equal(await writes.load(row, async () => [{ likes: 1 }, 0n] as const), undefined);
  const meta: Json = new Json([1]);
  await writes.put(row, { meta }, options);
  await writes.update(row, { title: meta.text }, options);
  assert.deepEqual(await writes.load(row, missing), { id: 17, meta: [1], title: "[1]" });
  await assert.rejects(writes.waitUntilWritten({ timeoutMs: 50 }), hoard.NotWritten);
  await writes.close();
}

async function withErrors(): Promise<void> {
  const cache = new Cache({ urls: closed, name, timeoutMs: 10, onWarning: () => {} });
  expect<number>(await cache.getOrLoad(1, () => 1), 1);
  await assert.rejects(cache.get(1), hoard.NotDone);
  const unavailable: hoard.Unavailable[] = [new hoard.NotDone("a"), new hoard.InDoubt("a")];
  const refused: hoard.Refused[] = [new hoard.PermissionDenied("a"), new hoard.Full("a")];
  const letters: hoard.DeadLetters = new hoard.DeadLetters(2);
  const others: hoard.CacheError[] = [new hoard.WrongServer("a"), new hoard.Overloaded("a"), new hoard.NotWritten("a")];
  assert.ok(unavailable.every((it) => it instanceof hoard.Unavailable));
  assert.ok(refused.every((it) => it instanceof hoard.Refused));
  const all = [...unavailable, ...refused, ...others, letters];
  assert.ok(all.every((it) => it instanceof hoard.CacheError));
  const names = "NotDone InDoubt PermissionDenied Full WrongServer Overloaded NotWritten DeadLetters";
  expect(all.map((it) => it.name).join(" "), names);
  expect<number>(letters.count, 2);
}

/** A test of an application may replace `stats`, so a further field must be optional. */
export const noStats: hoard.Stats = {
  nearHits: 0,
  clusterHits: 0,
  misses: 0,
  loads: 0,
  loadFailures: 0,
  degradedLoads: 0,
  evictions: 0,
  nearCount: 0,
  nearBytes: 0,
  pendingInvalidations: 0,
};

async function main(): Promise<void> {
  for (const urls of [url, "memory://"]) {
    await withValues(new Cache<User>(optionsOf(urls, "zstd")));
    await withFunctions(new Cache(optionsOf(urls, "none")));
    await withKeyv({ urls, name, timeoutMs });
  }
  await withWrites({ urls: [url], queue: name, timeoutMs });
  await withErrors();
  console.log("done");
}

void main();
