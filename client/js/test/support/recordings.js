/** The recordings in `tests/recorded`. The package's decoder is not used: it would hide a change of both directions. */
import assert from "node:assert/strict";
import fs from "node:fs";
import { zstdDecompressSync } from "node:zlib";
import { FOLDER, ROOT } from "./servers.js";

/** Times to live are rounded up to this, which no test outlasts. */
const STEP_MS = 600_000;
const CLOCK_ERROR_MS = 1000;
const RANDOM_UUID = /[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[0-9a-f]{4}-[0-9a-f]{12}/g;
/** The frames of a stamp and of annotations. */
const FRAME_MAGICS = ["512a4d18", "522a4d18"];

/** Copies the programs of a release to `folder`, where they import the current package. */
export class Release {
  constructor(version) {
    this.source = `${ROOT}/tests/recorded/${version}/js`;
    this.folder = `${FOLDER}/${version}/application`;
    fs.cpSync(this.source, this.folder, { recursive: true });
    fs.mkdirSync(`${this.folder}/node_modules`);
    fs.symlinkSync(`${ROOT}/client/js`, `${this.folder}/node_modules/scatterhoard`);
    // The recorded programs import Keyv 5 as `keyv`, and Keyv 6 as `keyv6`.
    fs.symlinkSync(`${ROOT}/client/js/node_modules/keyv5`, `${this.folder}/node_modules/keyv`);
    fs.symlinkSync(`${ROOT}/client/js/node_modules/keyv`, `${this.folder}/node_modules/keyv6`);
    fs.symlinkSync(`${ROOT}/client/js/node_modules`, `${FOLDER}/${version}/node_modules`);
  }

  read(name) {
    return JSON.parse(fs.readFileSync(`${this.source}/${name}.json`, "utf8"));
  }

  /** Fails if the recording is missing, and writes it with the extension `.new`. */
  compare(name, written) {
    if (!fs.existsSync(`${this.source}/${name}.json`)) {
      const lines = Object.entries(written).map((pair) => pair.map(asciiJson).join(": "));
      fs.writeFileSync(`${this.source}/${name}.new`, `{\n${lines.join(",\n")}\n}\n`);
    }
    assert.deepEqual(comparable(written), comparable(this.read(name)));
  }
}

/** Keys have one character per byte. */
function asciiJson(value) {
  return JSON.stringify(value).replace(/[\x80-\xff]/g, (it) => `\\u00${it.charCodeAt(0).toString(16)}`);
}

/** Returns the content of all keys. `KEYS` omits a negative entry, so the caller must name it. */
export async function dump(node, negativeKey) {
  const names = await node.ask("KEYS", "*");
  const [state] = negativeKey ? await node.ask("HOARD.GET", Buffer.from(negativeKey)) : [];
  if (String(state) === "negative") names.push(Buffer.from(negativeKey));
  const keys = names.map((it) => it.toString("latin1")).sort();
  return Object.fromEntries(await Promise.all(keys.map(async (key) => [key, await dumpKey(node, key)])));
}

async function dumpKey(node, key) {
  const type = String(await node.ask("TYPE", key));
  if (type === "zset" || type === "hash") {
    const ttlMs = rounded(await node.ask("PTTL", key));
    if (type === "zset") return { ttlMs, members: await pairsOf(node, key, "'ZRANGE', KEYS[1], 0, -1, 'WITHSCORES'") };
    return { ttlMs, fields: Object.fromEntries(await pairsOf(node, key, "'HGETALL', KEYS[1]")) };
  }
  const [state, ...rest] = await node.ask("HOARD.GET", key);
  if (String(state) === "negative") return { ttlMs: rounded(rest[0]), isNegative: true };
  return { ttlMs: rounded(rest[2]), softTtlMs: rounded(rest[1]), bytes: format(rest[0]) };
}

/** A script returns a flat list of strings, whatever the protocol of the connection. */
async function pairsOf(node, key, call) {
  const words = await node.ask("EVAL", `return redis.call(${call})`, 1, key);
  const pairOf = (name, value) => [name, isEntry(name) ? format(value) : String(value)];
  return words.flatMap((it, index) => (index % 2 ? [] : [pairOf(String(it), words[index + 1])]));
}

/** Stores the result of `dump`, without its times to live. Values get the tags. */
export async function restore(node, keys, tags = []) {
  const options = tags.length > 0 ? ["TAGS", tags.length, ...tags.map((it) => Buffer.from(it))] : [];
  for (const [key, { bytes, isNegative, members = [], fields = {} }] of Object.entries(keys)) {
    if (bytes) await node.ask("HOARD.SET", key, parse(bytes), ...options);
    if (isNegative) await node.ask("HOARD.SET", key, "", "NEGATIVE", ...options);
    for (const [member, score] of members) await node.ask("ZADD", key, score, Buffer.from(member));
    for (const [name, it] of Object.entries(fields)) await node.ask("HSET", key, name, isEntry(name) ? parse(it) : it);
  }
}

/** The field of a page ends with the digest of its build. */
function isEntry(field) {
  return field.startsWith("entry");
}

function rounded(timeMs) {
  return timeMs < 0 ? undefined : Math.ceil((timeMs - CLOCK_ERROR_MS) / STEP_MS) * STEP_MS;
}

/** Bytes are hexadecimal, and `61*1000` is one byte 1,000 times. */
export function format(bytes) {
  const parts = bytes.toString("latin1").split(/(a{30,})/);
  const words = parts.map((it, index) => (index % 2 ? `61*${it.length}` : Buffer.from(it, "latin1").toString("hex")));
  return words.join(" ").trim();
}

function parse(text) {
  return Buffer.from(
    text.replace(/ ?(\w\w)\*(\d+) ?/g, (_, byte, count) => byte.repeat(count)),
    "hex",
  );
}

/** Replaces the parts that differ between runs. */
function comparable(recording) {
  return JSON.parse(JSON.stringify(recording), (name, it) => {
    if (typeof it !== "string") return it;
    // The holder of a worker id is random, or 0 after its release.
    if (name === "claim") return it.replace(/(?<=^..)(?!0{16}).{16}/, "<holder>");
    if (name === "bytes" || isEntry(name)) return contentOf(parse(it));
    return it.replace(/^\d{16}$/, "<16 digits>").replace(RANDOM_UUID, "<random>");
  });
}

/** Compressed bytes depend on the version of zstd, so their content is compared. */
function contentOf(stored) {
  if (stored[0] !== 0x90) return masked(stored);
  const end = Math.min(stored.length, ...FRAME_MAGICS.map((it) => stored.indexOf(it, 0, "hex")).filter((it) => it > 0));
  const frames = stored.toString("hex", end).replace(/(512a4d1818000000).{24}(?=.{24}$)/, "$1 random ");
  const length = stored.readUInt32LE(1);
  if (end > length) return { raw: masked(stored.subarray(0, end)), frames };
  return { length, compressed: masked(zstdDecompressSync(stored.subarray(5, end))), frames };
}

/** Of a time in an entry of Next.js, only the number of digits remains, which shows its unit. */
function masked(bytes) {
  const digitsOf = (time) => String(Buffer.from(time, "latin1").readBigUInt64BE()).length;
  return bytes
    .toString("latin1")
    .replace(/(?<=(?:score|beganUs|modifiedUs)[\xcf\xd3]).{8}/gs, (it) => `<${digitsOf(it)} digits>`)
    .replace(RANDOM_UUID, "<random>")
    .replace(/a{30,}/g, (it) => `<a*${it.length}>`);
}
