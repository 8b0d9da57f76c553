/** Frames of zstd (RFC 8878), and blocks of LZ4, which only the Rust library writes. Invalid input throws. */
import zlib from "node:zlib";

export const COMPRESSED_BYTES_MIN = 2048;
/** The magic number, and the descriptor of a single segment whose length has four bytes. */
const RAW_FRAME_START = Buffer.from([0x28, 0xb5, 0x2f, 0xfd, 0xa0]);
const RLE_BLOCK = 1;

/** A short body is framed without compression, so that reading it needs no decompressor. */
export function zstdFrame(body: Buffer): Buffer {
  if (body.length < COMPRESSED_BYTES_MIN) return Buffer.concat([rawFrameHeader(body.length), body]);
  return zlib.zstdCompressSync(body, { params: { [zlib.constants.ZSTD_c_compressionLevel]: 1 } });
}

/** Returns the content of the first frame, and the bytes after that frame. */
export function readZstd(data: Buffer, length: number): { body: Buffer; rest: Buffer } {
  const end = frameEnd(data);
  const isRaw = length < COMPRESSED_BYTES_MIN && rawFrameHeader(length).equals(data.subarray(0, end - length));
  const body = isRaw
    ? data.subarray(end - length, end)
    : zlib.zstdDecompressSync(data.subarray(0, end), { maxOutputLength: length });
  if (body.length !== length || end > data.length) throw new Error("invalid zstd frame");
  return { body, rest: data.subarray(end) };
}

/** Includes the header of the only block. */
function rawFrameHeader(length: number): Buffer {
  const header = Buffer.concat([RAW_FRAME_START], 12);
  header.writeUInt32LE(length, 5);
  header.writeUIntLE((length << 3) | 1, 9, 3);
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
