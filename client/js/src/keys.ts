/**
 * Names of keys and tags in the cluster: `docs/use/extensions.md`, "Writing a library".
 *
 * A *name* is a string with one character per byte. Unlike a `Buffer`, it can be the key of a `Map`.
 */
import { types } from "node:util";

/** `17` and `"17"` are the same key. */
export type Key = string | number | bigint | boolean | Uint8Array | readonly Key[];

/** The leases of a slot have no room for a longer name. */
export const NAME_BYTES_MAX = 448 << 10;
const SLOTS_COUNT = 16384;
const NOT_ASCII = /[\u0080-\uffff]/;

export function encodeText(text: string): string {
  if (!NOT_ASCII.test(text)) return text;
  if (!text.isWellFormed()) throw new TypeError("a key or tag must not contain a lone surrogate");
  return Buffer.from(text).toString("latin1");
}

/** Returns the name of a key, without the prefix of its cache. */
export function encodeKey(key: unknown): string {
  if (typeof key === "string") return encodeText(key);
  if (Number.isSafeInteger(key) || typeof key === "bigint" || typeof key === "boolean") return String(key);
  if (types.isUint8Array(key)) return Buffer.from(key).toString("latin1");
  if (Array.isArray(key)) return Array.from(key, (part) => encodeKey(part).replace(/[\\:]/g, "\\$&")).join(":");
  const found = typeof key === "number" || key === null ? key : typeof key;
  throw new TypeError(`a key must be a string, safe integer, bigint, boolean, bytes or an array of them, not ${found}`);
}

export function encodeTag(tag: unknown): string {
  if (typeof tag !== "string") throw new TypeError(`a tag must be a string, not ${typeof tag}`);
  const name = encodeText(tag);
  if (name.length > NAME_BYTES_MAX) throw new RangeError(`a tag has at most ${NAME_BYTES_MAX} bytes`);
  return name;
}

/** Redis Cluster specification, "Key distribution model" and "Hash tags". */
export function slotOf(name: string): number {
  const start = name.indexOf("{") + 1;
  const end = start > 0 ? name.indexOf("}", start) : 0;
  const hashed = end > start ? name.slice(start, end) : name;
  let crc = 0;
  for (let index = 0; index < hashed.length; index++) {
    crc ^= hashed.charCodeAt(index) << 8;
    for (let bit = 0; bit < 8; bit++) crc = ((crc << 1) ^ (crc & 0x8000 ? 0x1021 : 0)) & 0xffff;
  }
  return crc % SLOTS_COUNT;
}
