/**
 * The bytes of a stored value: `docs/use/extensions.md`, "Writing a library".
 *
 * Annotations (see `types.ts`) and a *stamp* (see `loading/leases.ts`) follow the zstd frame as skippable frames.
 * Stamps and markers have the format of the Python package.
 */
import { createHash, randomBytes } from "node:crypto";
import { detached } from "../runtime.js";
import { COMPRESSED_BYTES_MIN, type Compression, compressedFrame, rawFrame, readLz4, readZstd } from "./compression.js";
import { pack } from "./pack.js";
import type { Template } from "./template.js";
import { type CustomTypes, type Packed, VALUE_BYTES_MAX } from "./types.js";
import { unpack } from "./unpack.js";

/** The first byte of MessagePack, by compression. */
const PLAIN = 0x80;
const ZSTD = 0x90;
const LZ4 = 0xa0;
const ANNOTATIONS_MAGIC = 0x184d2a52;
const STAMP_MAGIC = 0x184d2a51;
/** A stamp has random bytes and a digest of the tags, each of this length. */
const STAMP_PART_BYTES = 12;
const STAMP_BYTES = 8 + 2 * STAMP_PART_BYTES;
const MARKER_START = Buffer.from([ZSTD, 0, 0, 0, 0]);

/** Throws if a reader would not get the same value. */
export function encode(value: unknown, customTypes: CustomTypes, compression: Compression = "zstd"): Buffer {
  const { body, annotations } = pack(value, customTypes);
  const compresses = compression === "zstd" && body.length >= COMPRESSED_BYTES_MIN;
  const compressed = compresses ? framed(body, compressedFrame) : undefined;
  if (annotations) {
    return Buffer.concat([compressed ?? framed(body, rawFrame), skippableFrame(ANNOTATIONS_MAGIC, annotations)]);
  }
  return compressed && compressed.length <= body.length ? compressed : Buffer.concat([Buffer.of(PLAIN), body]);
}

/** Throws if the bytes are not a value of this cache. */
export function decode(stored: Buffer, customTypes: CustomTypes): Template {
  return unpack(unwrap(stored), customTypes);
}

/** Returns the same value, in bytes that no other write has. */
export function stamped(stored: Buffer, tags: readonly string[]): Buffer {
  // Next.js aborts a prerender that uses random numbers.
  const random = detached(() => randomBytes(STAMP_PART_BYTES));
  const stamp = skippableFrame(STAMP_MAGIC, Buffer.concat([random, digestOf(tags)]));
  // A value that `encode` has left plain stays so.
  return Buffer.concat([stored[0] === ZSTD ? stored : framed(stored.subarray(1), rawFrame), stamp]);
}

/** Returns true if the bytes are those of one write, with exactly these tags. */
export function hasStamp(stored: Buffer, tags: readonly string[]): boolean {
  return endsWithStamp(stored) && stored.subarray(-STAMP_PART_BYTES).equals(digestOf(tags));
}

/** Returns a stamp without a value. */
export function createMarker(tags: readonly string[]): Buffer {
  return stamped(MARKER_START, tags);
}

export function isMarker(stored: Buffer): boolean {
  return stored.length === MARKER_START.length + STAMP_BYTES && endsWithStamp(stored);
}

function endsWithStamp(stored: Buffer): boolean {
  const start = stored.length - STAMP_BYTES;
  return stored[0] === ZSTD && start > 0 && stored.readUInt32LE(start) === STAMP_MAGIC;
}

function digestOf(tags: readonly string[]): Buffer {
  const hash = createHash("sha256");
  for (const tag of new Set(tags.toSorted())) hash.update(`${tag.length}:${tag}`, "latin1");
  return hash.digest().subarray(0, STAMP_PART_BYTES);
}

function unwrap(stored: Buffer): Packed {
  if (stored[0] === PLAIN) return { body: stored.subarray(1) };
  if (stored[0] !== ZSTD && stored[0] !== LZ4) throw new Error("its codec is not MessagePack");
  const length = stored.readUInt32LE(1);
  if (length === 0 || length > VALUE_BYTES_MAX) throw new Error("invalid length");
  if (stored[0] === LZ4) return { body: readLz4(stored.subarray(5), length) };
  const { body, rest } = readZstd(stored.subarray(5), length);
  if (rest.length === 0 || rest.readUInt32LE(0) !== ANNOTATIONS_MAGIC) return { body };
  return { body, annotations: rest.subarray(8, 8 + rest.readUInt32LE(4)) };
}

function framed(body: Buffer, frameOf: (body: Buffer) => Buffer): Buffer {
  return Buffer.concat([Buffer.of(ZSTD), uint32(body.length), frameOf(body)]);
}

function skippableFrame(magic: number, content: Buffer): Buffer {
  return Buffer.concat([uint32(magic), uint32(content.length), content]);
}

function uint32(value: number): Buffer {
  const bytes = Buffer.allocUnsafe(4);
  bytes.writeUInt32LE(value);
  return bytes;
}
