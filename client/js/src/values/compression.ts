/** Frames of zstd (RFC 8878), and blocks of LZ4, which only the Rust library writes. Invalid input throws. */
import zlib from "node:zlib";

export type Compression = "zstd" | "none";

export const COMPRESSED_BYTES_MIN = 2048;
/** RFC 8878, "Blocks". */
const BLOCK_BYTES_MAX = 128 << 10;
/** The magic number, and the descriptor of a single segment whose length has four bytes. */
const RAW_FRAME_START = Buffer.from([0x28, 0xb5, 0x2f, 0xfd, 0xa0]);
const RLE_BLOCK = 1;

export function compressedFrame(body: Buffer): Buffer {
  return zlib.zstdCompressSync(body, { params: { [zlib.constants.ZSTD_c_compressionLevel]: 1 } });
}

/** Returns a frame whose blocks are not compressed. Reading a single such block needs no decompressor. */
export function rawFrame(body: Buffer): Buffer {
  const parts = [rawFrameHeader(body.length)];
  // An empty body has a block too.
  for (let start = 0; start < Math.max(1, body.length); start += BLOCK_BYTES_MAX) {
    const block = body.subarray(start, start + BLOCK_BYTES_MAX);
    parts.push(rawBlockHeader(block.length, { isLast: start + block.length === body.length }), block);
  }
  return Buffer.concat(parts);
}

/** Returns the content of the first frame, and the bytes after that frame. */
export function readZstd(data: Buffer, length: number): { body: Buffer; rest: Buffer } {
  const end = frameEnd(data);
  const body = isOneRawBlock(data.subarray(0, end - length), length)
    ? data.subarray(end - length, end)
    : zlib.zstdDecompressSync(data.subarray(0, end), { maxOutputLength: length });
  if (body.length !== length || end > data.length) throw new Error("invalid zstd frame");
  return { body, rest: data.subarray(end) };
}

function isOneRawBlock(headers: Buffer, length: number): boolean {
  if (length > BLOCK_BYTES_MAX) return false;
  return headers.equals(Buffer.concat([rawFrameHeader(length), rawBlockHeader(length, { isLast: true })]));
}

function rawFrameHeader(length: number): Buffer {
  const header = Buffer.concat([RAW_FRAME_START], 9);
  header.writeUInt32LE(length, 5);
  return header;
}

function rawBlockHeader(length: number, { isLast }: { isLast: boolean }): Buffer {
  const header = Buffer.allocUnsafe(3);
  header.writeUIntLE((length << 3) | Number(isLast), 0, 3);
  return header;
}

function frameEnd(data: Buffer): number {
  const descriptor = data.readUInt8(4);
  const isSingleSegment = Boolean(descriptor & 0x20);
  const windowBytes = isSingleSegment ? 0 : 1;
  const dictionaryBytes = [0, 1, 2, 4][descriptor & 3]!;
  const lengthBytes = [isSingleSegment ? 1 : 0, 2, 4, 8][descriptor >> 6]!;
  const checksumBytes = descriptor & 4 ? 4 : 0;
  let offset = 5 + windowBytes + dictionaryBytes + lengthBytes;
  for (let isLast = false; !isLast;) {
    const block = data.readUIntLE(offset, 3);
    isLast = Boolean(block & 1);
    offset += 3 + (((block >> 1) & 3) === RLE_BLOCK ? 1 : block >> 3);
  }
  return offset + checksumBytes;
}

export function readLz4(block: Buffer, length: number): Buffer {
  const body = Buffer.alloc(length);
  let offset = 0;
  let written = 0;
  const readCount = (nibble: number) => {
    let count = nibble;
    for (let hasMore = nibble === 15; hasMore; hasMore = block[offset++] === 255) count += block.readUInt8(offset);
    return count;
  };
  for (;;) {
    const token = block.readUInt8(offset++);
    const literalsCount = readCount(token >> 4);
    block.copy(body, written, offset, offset + literalsCount);
    offset += literalsCount;
    written += literalsCount;
    if (offset === block.length && written === length) return body;
    const distance = block.readUInt16LE(offset);
    offset += 2;
    const end = written + 4 + readCount(token & 15);
    if (distance === 0 || distance > written || end > length) throw new Error("invalid LZ4 block");
    // A match may overlap its own output.
    for (; written < end; written++) body[written] = body[written - distance]!;
  }
}
