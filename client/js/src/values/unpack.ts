/** Decodes MessagePack and its annotations. It runs no code of the application, and retains no part of its input. */
import { decodeText } from "../short-text.js";
import { CustomValue, type Template } from "./template.js";
import { CUSTOM_PREFIX, type CustomTypes, DEPTH_MAX, type Packed, TIMESTAMP_TYPE, TYPED_ARRAYS } from "./types.js";

/** Throws if the bytes are invalid, or name an unknown type. */
export function unpack({ body, annotations }: Packed, customTypes: CustomTypes): Template {
  const pairs = annotations ? unpack({ body: annotations }, customTypes) : [];
  if (!Array.isArray(pairs)) throw new Error("invalid annotations");
  return new Unpacker(body, pairs, customTypes).readAll();
}

class Unpacker {
  private offset = 0;
  private annotationIndex = 0;
  /** The number of values since the last annotation. */
  private distance = 0;

  constructor(
    private readonly body: Buffer,
    private readonly annotations: unknown[],
    private readonly customTypes: CustomTypes,
  ) {}

  readAll(): Template {
    const template = this.read(0);
    if (this.offset < this.body.length || this.annotationIndex < this.annotations.length)
      throw new Error("trailing bytes");
    return template;
  }

  private read(depth: number): Template {
    if (depth > DEPTH_MAX) throw new Error("too many levels");
    if (++this.distance !== this.annotations[this.annotationIndex]) return this.readPlain(depth + 1);
    const type = String(this.annotations[this.annotationIndex + 1]);
    this.annotationIndex += 2;
    this.distance = 0;
    if (!type.startsWith(CUSTOM_PREFIX)) return restore(this.readPlain(depth + 1, type), type);
    const name = type.slice(CUSTOM_PREFIX.length);
    const custom = this.customTypes.get(name);
    if (!custom) throw new Error(`${name} is not in \`types\``);
    return new CustomValue(custom, this.read(depth + 1));
  }

  /** The codes are those of the MessagePack specification. Within a family, each code doubles the width. */
  private readPlain(depth: number, type?: string): Template {
    const { body } = this;
    const code = body[this.skip(1)]!;
    if (code <= 0x7f) return code;
    if (code <= 0x8f) return this.readMap(code - 0x80, depth, type);
    if (code <= 0x9f) return this.readArray(code - 0x90, depth);
    if (code <= 0xbf) return this.readText(code - 0xa0);
    if (code === 0xc0) return null;
    if (code === 0xc1) throw new Error("invalid MessagePack");
    if (code <= 0xc3) return code === 0xc3;
    if (code <= 0xc6) return this.readBytes(this.readUnsigned(1 << (code - 0xc4)));
    if (code <= 0xc9) return this.readTimestamp(this.readUnsigned(1 << (code - 0xc7)));
    if (code === 0xca) return body.readFloatBE(this.skip(4));
    if (code === 0xcb) return body.readDoubleBE(this.skip(8));
    if (code <= 0xce) return this.readUnsigned(1 << (code - 0xcc));
    if (code === 0xcf) return narrow(body.readBigUInt64BE(this.skip(8)));
    if (code <= 0xd2) return this.readSigned(1 << (code - 0xd0));
    if (code === 0xd3) return narrow(body.readBigInt64BE(this.skip(8)));
    if (code <= 0xd8) return this.readTimestamp(1 << (code - 0xd4));
    if (code <= 0xdb) return this.readText(this.readUnsigned(1 << (code - 0xd9)));
    if (code <= 0xdd) return this.readArray(this.readUnsigned(2 << (code - 0xdc)), depth);
    if (code <= 0xdf) return this.readMap(this.readUnsigned(2 << (code - 0xde)), depth, type);
    return code - 0x100;
  }

  private readArray(count: number, depth: number): Template[] {
    if (count > this.body.length - this.offset) throw new Error("truncated MessagePack");
    // `push` would reserve more memory than `memoryOf` assumes.
    const items = new Array<Template>(count);
    for (let index = 0; index < count; index++) items[index] = this.read(depth);
    return items;
  }

  /** A map of another language becomes a `Map` if any key is not a string. */
  private readMap(count: number, depth: number, type: string | undefined): Template {
    const entries: [Template, Template][] = [];
    while (entries.length < count) entries.push([this.read(depth), this.read(depth)]);
    if (type === "Map" || entries.some(([key]) => typeof key !== "string")) return new Map(entries);
    const record: Record<string, Template> = {};
    for (const [key, item] of entries) {
      // An assignment would call the setter `__proto__`, or fail if the prototype is frozen. This is slower.
      if ((key as string) in Object.prototype) return Object.fromEntries(entries);
      record[key as string] = item;
    }
    return record;
  }

  private readText(length: number): string {
    return decodeText(this.body, this.skip(length), this.offset, "utf8");
  }

  /** The result has an `ArrayBuffer` of its own. */
  private readBytes(length: number): Buffer {
    return Buffer.from(new Uint8Array(this.body.subarray(this.skip(length), this.offset)).buffer);
  }

  private readTimestamp(length: number): Date {
    if (this.readUnsigned(1) !== TIMESTAMP_TYPE) throw new Error("unknown extension of MessagePack");
    const first = this.readUnsigned(4);
    if (length === 4) return dateOf(first, 0);
    if (length === 8) return dateOf((first & 3) * 2 ** 32 + this.readUnsigned(4), first >>> 2);
    if (length === 12) return dateOf(Number(this.body.readBigInt64BE(this.skip(8))), first);
    throw new Error("invalid timestamp");
  }

  private readUnsigned(bytes: number): number {
    return this.body.readUIntBE(this.skip(bytes), bytes);
  }

  private readSigned(bytes: number): number {
    return this.body.readIntBE(this.skip(bytes), bytes);
  }

  /** Returns the offset of the skipped bytes. */
  private skip(bytes: number): number {
    this.offset += bytes;
    if (this.offset > this.body.length) throw new Error("truncated MessagePack");
    return this.offset - bytes;
  }
}

function restore(plain: Template, type: string): Template {
  if (type === "undefined") return undefined;
  if (type === "bigint") return BigInt(plain as number | string);
  if (type === "InvalidDate") return new Date(NaN);
  if (type === "Map") return plain;
  if (type === "Set") return new Set(plain as Template[]);
  if (type === "bare") return Object.setPrototypeOf({ ...(plain as object) }, null);
  if (Buffer.isBuffer(plain)) {
    if (type === "ArrayBuffer") return plain.buffer;
    const View = TYPED_ARRAYS.get(type);
    if (View) return new View(plain.buffer);
  }
  throw new Error(`unknown type ${type}`);
}

function narrow(integer: bigint): number | bigint {
  return Number.isSafeInteger(Number(integer)) ? Number(integer) : integer;
}

function dateOf(seconds: number, nanoseconds: number): Date {
  return new Date(seconds * 1000 + Math.floor(nanoseconds / 1e6));
}
