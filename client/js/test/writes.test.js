import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { runInNewContext } from "node:vm";
import { Full, InDoubt, Json, NotDone, NotWritten, Refused, Table } from "scatterhoard";
import { run, runPython } from "./support/caches.js";
import { Database, posts } from "./support/database.js";
import * as fc from "./support/properties.js";
import { Node, PATIENCE_MS, Relay, until } from "./support/servers.js";
import { Money } from "./support/values.js";

const node = await new Node(0).ready();
const relay = new Relay(4, node);
const database = new Database([`${node.url}/1`]);
const worker = database.startWorker();
after(() => Promise.all([node.kill(), worker.kill()]));

const { writes } = database;
const relayed = database.open({ urls: `${relay.url}/1` });
/** No worker reads its queue. */
const unwritten = database.open({ queue: "unwritten" });
const noRow = () => [undefined, undefined];
const post = (id) => posts.row(id).orInsert({ likes: 0 });

/** To the package, this looks like a blocked event loop. */
function skipSeconds(seconds) {
  const { uptime } = process;
  process.uptime = () => uptime() + seconds;
}

/** Adds two likes without a worker. Returns when the node has executed the second, whose reply is lost. */
async function loseReply(id, options, url = relay.url) {
  const writes = database.open({ urls: `${url}/1`, queue: "unwritten" });
  const likes = async () => (await unwritten.load(post(id), noRow)).likes;
  await writes.add(post(id), "likes");
  relay.loseReplies();
  const result = writes.add(post(id), "likes", 1, options);
  await until(async () => (await likes()) === 2);
  return { writes, result, likes };
}

test("each operation reaches the database", async () => {
  const row = posts.row(1);
  await writes.put(row, { title: "Tea", tags: ["old"], meta: { a: 1 } });
  await writes.set(row, "likes", 2);
  await writes.mul(posts.row("1"), "likes", 10n);
  await writes.add(posts.row({ id: 1n }).orInsert({ title: "unused" }), "likes");
  await writes.clear(row, "tags");
  for (const tag of ["a", { $bytes: "00" }, "a"]) await writes.push(row, "tags", tag);
  await writes.remove(row, "tags", "a");
  await writes.merge(row, "meta", { 7: 1, ü: 2 });
  await writes.setMember(row, "meta", "__proto__", null);
  for (const key of ["a", 7, "ü"]) await writes.removeMember(row, "meta", key);
  await writes.put(posts.row(2), { title: "deleted" });
  await writes.delete(post(2));
  for (const id of [1, 2]) await writes.update(posts.row(id), { score: 0.5 });
  const expected = { title: "Tea", likes: 21n, score: 0.5, tags: '[{"$bytes":"00"}]', meta: '{"__proto__":null}' };
  assert.deepEqual(await database.written(1, Object.keys(expected)), expected);
  assert.equal(await database.written(2), undefined);
});

test("values arrive as they were at the call, also from other realms and copies of the package", async () => {
  const other = createRequire(import.meta.url)("scatterhoard");
  const id = 2n ** 63n - 1n;
  const plain = { likes: -(2n ** 63n), title: "12345678901234567890.10", score: 6.02e23 };
  const foreign = runInNewContext("({ at: new Date(-1), meta: { $micros: 2n ** 70n } })");
  const image = Buffer.of(1, 0, 255).subarray(1);
  const row = new other.Table("posts", { id: "integer" }).row(id);
  const result = writes.put(row, { ...plain, ...foreign, image, tags: new other.Json("'🍵") });
  image.fill(7);
  await result;
  assert.deepEqual(await database.written(id, "*"), {
    id,
    ...plain,
    image: Uint8Array.of(0, 255),
    at: "1969-12-31T23:59:59.999000+00:00",
    tags: `"'🍵"`,
    meta: '{"$micros":1180591620717411303424}',
  });
});

test("a pending value is loaded as it was written", async () => {
  const text = fc.oneof(fc.string({ unit: "binary" }), fc.string(), fc.constantFrom("$json", "$bytes", "$micros"));
  const float = fc.double({ noNaN: true, min: -1e15, max: 1e15 }).map((it) => it + 0);
  const values = [text, float, fc.maxSafeInteger(), fc.bigInt(2n ** 53n, 2n ** 63n - 1n), fc.constantFrom(null, true)];
  const bytes = fc.uint8Array().map((it) => Buffer.from(it));
  const value = fc.oneof(fc.anything({ key: text, values, maxDepth: 3 }), fc.date({ noInvalidDate: true }), bytes);
  const property = fc.asyncProperty(value, value, async (first, second) => {
    await unwritten.put(posts.row(3), { first, second });
    assert.deepEqual(await unwritten.load(posts.row("3"), noRow), { id: 3, first, second });
  });
  await fc.assert(property);
});

test("input that would change is rejected with its column, and queues nothing", async () => {
  const row = post(4);
  const cycle = [];
  cycle.push(cycle, cycle);
  const objects = [new Date(NaN), new Map(), new Money(1), new Array(1), { "\udc00": 1 }, [Buffer.of(1)], cycle];
  for (const bad of [2 ** 53, NaN, -Infinity, undefined, "\ud800", Symbol(), () => 1, ...objects]) {
    await assert.rejects(unwritten.put(row, { meta: bad }), /TypeError.*column meta/);
    await assert.rejects(unwritten.push(row, "tags", { bad }), /TypeError.*tags/);
    await assert.rejects(unwritten.add(row, "likes", bad), /TypeError.*likes/);
    await assert.rejects(unwritten.removeMember(row, "meta", bad), TypeError);
    assert.throws(() => posts.row(bad), /TypeError.*posts.id/);
    assert.throws(() => new Json(bad), TypeError);
  }
  await assert.rejects(unwritten.add({ id: 4 }, "likes"), /Table.row/);
  await assert.rejects(unwritten.add(row, "likes; --"), Refused);
  await assert.rejects(unwritten.put(row, { title: "x".repeat(1 << 20) }), Refused);
  assert.equal(await unwritten.load(row, noRow), undefined);
});

test("a queue has a name that the server accepts", async () => {
  for (const queue of ["", "1st", "a".repeat(64), "a-b", "ü", "a\n"]) {
    assert.throws(() => database.open({ queue }), /TypeError.*queue/);
  }
  for (const queue of ["_", "Z9", "a".repeat(63)]) await database.open({ queue }).add(post(4), "likes");
});

test("all spellings of a key or group give the form of Rust, and the bucket of Python", async () => {
  const uuid = "0a1b2c3d-0000-4000-8000-00000000000f";
  // The type, the JSON, the value in Python, spellings, and invalid keys.
  const cases = [
    ["integer", "17", "17", [17, "17", 17n, "+017"], ["", "0x11", 1.5, true, null, 2n ** 63n]],
    ["text", '"17"', "'17'", [17, "17", 17n], [2 ** 53, "\ud800"]],
    ["text", '"Zoë"', "'Zoë'", ["Zoë"], []],
    ["bytes", '{"$bytes":"61"}', "b'a'", [Buffer.from("a"), Uint8Array.of(97)], ["a"]],
    ["boolean", "false", "False", [false, 0], ["false", 2]],
    ["uuid", `"${uuid}"`, `UUID('${uuid}')`, [uuid.toUpperCase(), uuid.replaceAll("-", "")], ["17"]],
    ["decimal", '"-0.5"', "Decimal('-0.50')", ["-0.5", "-00.50"], [0.5, "NaN"]],
    ["decimal", "100", "Decimal('100.0')", [100, "100.00"], []],
    ["date", '"2026-01-31"', "date(2026, 1, 31)", ["2026-01-31"], ["2026-02-30", "2026-13-01", new Date(0)]],
    ["time", '"09:30:00"', "time(9, 30)", ["09:30", "09:30:00.0"], ["24:00"]],
    ["time", '"09:30:00.500000"', "time(9, 30, 0, 500000)", ["09:30:00.5"], []],
    [
      "timestamp",
      '{"$micros":1500000}',
      "datetime.fromtimestamp(1.5, UTC)",
      [new Date(1500), "1970-01-01 02:00:01.500000+02:00"],
      ["1970-01-01T00:00:00", "1970-01-01T00:00:00.0001Z", new Date(NaN)],
    ],
  ];
  const buckets = [];
  for (const [type, json, , spellings, invalid] of cases) {
    const table = new Table("t", { key: type, id: "integer" });
    const grouped = new Table("t", { id: "integer" }, { group: type }).row(1);
    for (const key of spellings) assert.equal(table.row(key, 1).json.key, `{"key":${json},"id":1}`);
    for (const key of invalid) assert.throws(() => table.row(key, 1), /TypeError: key t.key/);
    await assert.rejects(unwritten.delete(grouped), /withGroup/);
    for (const row of [table.row(spellings[0], 1), grouped.withGroup(spellings.at(-1))]) {
      await unwritten.load(row, (bucket) => buckets.push(bucket) && noRow());
    }
  }
  const printed = await runPython(`
from datetime import UTC, date, datetime, time
from decimal import Decimal
from uuid import UUID
from scatterhoard import Table, Writes
writes = Writes("${node.url}/1", "unwritten", timeout=90)
for key in ${cases.map(([, , python]) => python)}:
    row = Table("t", {"id": int, "key": type(key)}).row(1, key)
    for it in row, row.with_group(key):
        writes.load(it, lambda bucket: (print(bucket), None))`);
  assert.deepEqual(buckets, printed.split("\n"));
});

test("a load keeps the types of the driver", async () => {
  for (const column of ["number", "bigint", "text"]) await unwritten.add(posts.row(5), column);
  for (const column of ["list", "json"]) await unwritten.push(posts.row(5), column, 2);
  const others = { id: "5", price: new Money(1), "count(*)": NaN };
  const selected = { ...others, number: 1, bigint: 1n, text: "1.50", list: [1], json: "[1.0]" };
  const expected = { ...others, number: 2, bigint: 2n, text: "2.50", list: [1, 2], json: "[1.0,2]" };
  assert.deepEqual(await unwritten.load(posts.row(5), async () => [selected, "0"]), expected);
  await assert.rejects(
    unwritten.load(posts.row(5), () => [[selected], 0]),
    /columns, receipt/,
  );
});

test("a load selects again if a batch was written meanwhile", async () => {
  const query = `SELECT (SELECT likes FROM posts WHERE id = 6) AS likes,
    (SELECT number FROM scatterhoard_batches WHERE bucket = ?) AS receipt`;
  await writes.add(post(6), "likes");
  await database.written(6);
  const loaded = await writes.load(post(6), async (bucket) => {
    const { likes, receipt } = database.get(query, bucket);
    if (likes === 1n) await writes.add(post(6), "likes").then(() => database.written(6));
    return [{ likes }, receipt];
  });
  assert.deepEqual(loaded, { id: 6, likes: 2n });
  await assert.rejects(writes.load(post(6), noRow), /NotDone.*outdated/);
});

test("a wait blocks no write, and reports timeouts and dead letters", async (t) => {
  const own = new Database(database.urls, "rejected");
  await own.writes.put(posts.row(1), { unknown: 1 });
  const controller = new AbortController();
  const waiting = own.writes.waitUntilWritten({ timeoutMs: Infinity, signal: controller.signal });
  await assert.rejects(own.writes.waitUntilWritten({ timeoutMs: 50 }), NotWritten);
  await own.writes.add(post(2), "likes");
  controller.abort();
  await assert.rejects(waiting, { name: "AbortError" });
  const worker = own.startWorker();
  t.after(() => worker.kill());
  await assert.rejects(own.written(1), { name: "DeadLetters", count: 1 });
});

test("a full bucket and an overflow are refusals", async () => {
  const writes = database.open({ queue: "full" });
  await writes.add(post(1), "likes", 2n ** 63n - 1n);
  await assert.rejects(writes.add(post(1), "likes"), /Refused: OVERFLOW/);
  await assert.rejects(async () => {
    for (let count = 0; count < 20; count++) await writes.push(post(1), "tags", "x".repeat(30_000));
  }, Full);
});

test("a write whose reply is lost counts once", async () => {
  const { result, likes } = await loseReply(7);
  relay.cut();
  relay.heal();
  await result;
  assert.equal(await likes(), 2);
});

test("a refusal of a later attempt leaves the outcome in doubt", async () => {
  await node.ask("ACL", "SETUSER", "app", "on", ">secret", "~unwritten:*", "+select", "+hoard.probe", "+hoard.write");
  const { result } = await loseReply(8, {}, relay.url.replace("//", "//app:secret@"));
  const rejected = assert.rejects(result, InDoubt);
  await node.ask("ACL", "SETUSER", "app", "-hoard.write");
  relay.cut();
  relay.heal();
  await until(() => relay.lastReplies.includes("NOPERM"));
  skipSeconds(30);
  await rejected;
});

test("a write is not sent again after a long pause, even if that begins while it connects", async () => {
  const { writes, result, likes } = await loseReply(9);
  relay.cut();
  relay.silence();
  await until(() => relay.isHolding);
  skipSeconds(30);
  relay.heal();
  await assert.rejects(result, InDoubt);
  await writes.add(post(9), "likes");
  assert.equal(await likes(), 3);
});

test("an aborted write is not sent later, and harms no other", async () => {
  const controller = new AbortController();
  const { signal } = controller;
  const { writes, result, likes } = await loseReply(10, { signal });
  const unsent = Array.from({ length: 100 }, () => writes.add(post(10), "likes", 100, { signal }));
  const other = writes.add(post(10), "likes");
  controller.abort();
  await Promise.all([result, ...unsent].map((it) => assert.rejects(it, { name: "AbortError" })));
  relay.cut();
  relay.heal();
  await Promise.all([other, writes.close()]);
  assert.equal(await likes(), 3);
});

test("in an outage, all waiting writes fail without effect", async () => {
  relay.cut();
  const writes = database.open({ urls: `${relay.url}/1`, timeoutMs: 20 });
  await Promise.all(Array.from({ length: 1000 }, () => assert.rejects(writes.add(post(11), "likes"), NotDone)));
  relay.heal();
  await relayed.add(post(11), "likes");
  assert.deepEqual(await database.written(11), { likes: 1n });
});

test("more concurrent writes than a bucket has senders count once, through a blocked loop and cuts", async () => {
  const length = process.env.level === "long" ? 100_000 : 9000;
  const row = post(12);
  const results = Array.from({ length }, () => database.open({ urls: `${relay.url}/1` }).add(row, "likes"));
  skipSeconds(PATIENCE_MS / 100);
  for (const index of [100, 1000, 2000]) {
    await results[index];
    await sleep(1);
    relay.cut();
    relay.heal();
  }
  await Promise.all(results);
  assert.deepEqual(await database.written(12), { likes: BigInt(length) });
});

test("a process ends after a write that it has not awaited", async () => {
  const program = `const { Table, Writes } = require("scatterhoard");
    new Writes({ urls: "${node.url}/1", timeoutMs: ${PATIENCE_MS} })
      .add(new Table("posts", { id: "integer" }).row(13).orInsert(), "likes")`;
  await run(process.execPath, ["-e", program]);
  assert.deepEqual(await database.written(13), { likes: 1n });
});

test("a load at memory:// equals that of a cluster", async () => {
  const of = fc.constantFrom;
  const element = of(1, true, null, "ü", 2n ** 70n, { a: 1, b: [2] }, { b: [2], a: 1 }, { $bytes: "00" });
  const member = of("a", "$json", "__proto__");
  const operation = fc.oneof(
    fc.tuple(of("add", "mul", "set"), of("likes", "price", "score"), of(1, 2, 3)),
    fc.tuple(of("push", "remove"), of("tags"), element),
    fc.tuple(of("setMember"), of("meta"), member, element),
    fc.tuple(of("removeMember"), of("meta"), member),
    of(["clear", "tags"], ["put", { likes: 3 }], ["update", { tags: [1] }], ["delete"]),
  );
  const stored = of(undefined, { likes: 1n, price: "-1.05", score: 0.5, tags: [1, "ü"], meta: null });
  let id = 1000;
  const property = fc.asyncProperty(stored, fc.array(fc.tuple(fc.boolean(), operation)), async (columns, calls) => {
    const row = posts.row(id++);
    const load = async (writes) => {
      for (const [creates, [method, ...rest]] of calls) await writes[method](creates ? row.orInsert() : row, ...rest);
      return writes.load(row, () => [columns, 0]);
    };
    assert.deepEqual(await load(database.open({ urls: "memory://" })), await load(database.open({ queue: "twin" })));
  });
  await fc.assert(property, { numRuns: 40 });
});

test("memory:// records operations until a test takes them", async () => {
  const writes = database.open({ urls: "memory://recorded" });
  await writes.push(post("17"), "tags", { $bytes: "00" });
  await writes.update(posts.row(17), { at: new Date(1) });
  await writes.removeMember(posts.row(17), "meta", "");
  await assert.rejects(writes.add(post(17), "likes; --"), Refused);
  await assert.rejects(
    writes.load(post(17), () => [{ tags: 1 }, 0]),
    /PUSH to tags/,
  );
  await writes.waitUntilWritten();
  await writes.close();
  const row = { table: "posts", key: { id: 17 } };
  assert.deepEqual(database.open({ urls: "memory://recorded" }).takeRecorded(), [
    { ...row, operation: "push", column: "tags", value: { $bytes: "00" }, initial: { likes: 0 } },
    { ...row, operation: "update", value: { at: new Date(1) } },
    { ...row, operation: "removeMember", column: "meta", value: "" },
  ]);
  assert.equal(await writes.load(post(17), noRow), undefined);
  assert.throws(() => unwritten.takeRecorded(), /memory/);
});
