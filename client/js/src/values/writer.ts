/** Writes the elements of MessagePack, with the codes of its specification. */
import { TIMESTAMP_TYPE, VALUE_BYTES_MAX } from "./types.js";

export class Writer {
  private buffer = Buffer.allocUnsafe(256);
  private length = 0;

  finish(): Buffer {
    return this.buffer.subarray(0, this.length);
  }

  nil(): void {
    this.start(0xc0, 0);
  }

  boolean(value: boolean): void {
    this.start(value ? 0xc3 : 0xc2, 0);
  }

  /** The value must be safe. */
  integer(value: number): void {
    if (value < -(2 ** 31) || value >= 2 ** 32) this.integer64(BigInt(value));
    else if (value < -(2 ** 15)) this.unsigned(0xd2, value >>> 0, 4);
    else if (value < -(2 ** 7)) this.unsigned(0xd1, value & 0xffff, 2);
    else if (value < -32) this.unsigned(0xd0, value & 0xff, 1);
    else if (value < 2 ** 7) this.start(value & 0xff, 0);
    else this.from8Bits(0xcc, value);
  }

  integer64(value: bigint): void {
    const offset = this.start(value < 0 ? 0xd3 : 0xcf, 8);
    this.buffer.writeBigUInt64BE(BigInt.asUintN(64, value), offset);
  }

  float(value: number): void {
    const offset = this.start(0xcb, 8);
    this.buffer.writeDoubleBE(value, offset);
  }

  text(value: string): void {
    const length = Buffer.byteLength(value);
    if (length < 32) this.start(0xa0 | length, 0);
    else this.from8Bits(0xd9, length);
    const offset = this.reserve(length);
    this.buffer.write(value, offset, length);
  }

  bytes(view: ArrayBufferView): void {
    this.from8Bits(0xc4, view.byteLength);
    const offset = this.reserve(view.byteLength);
    this.buffer.set(new Uint8Array(view.buffer, view.byteOffset, view.byteLength), offset);
  }

  /** Uses the form with 96 bits, which holds each valid `Date`. */
  timestamp(unixMs: number): void {
    const seconds = Math.floor(unixMs / 1000);
    this.unsigned(0xc7, 12, 1);
    const offset = this.start(TIMESTAMP_TYPE, 12);
    this.buffer.writeUInt32BE((unixMs - seconds * 1000) * 1e6, offset);
    this.buffer.writeBigInt64BE(BigInt(seconds), offset + 4);
  }

  arrayHeader(count: number): void {
    if (count < 16) this.start(0x90 | count, 0);
    else this.from16Bits(0xdc, count);
  }

  mapHeader(count: number): void {
    if (count < 16) this.start(0x80 | count, 0);
    else this.from16Bits(0xde, count);
  }

  /** Selects the shortest form. Those with 8, 16 and 32 bits have consecutive codes. */
  private from8Bits(code: number, value: number): void {
    if (value < 2 ** 8) this.unsigned(code, value, 1);
    else this.from16Bits(code + 1, value);
  }

  private from16Bits(code: number, value: number): void {
    if (value < 2 ** 16) this.unsigned(code, value, 2);
    else this.unsigned(code + 1, value, 4);
  }

  private unsigned(code: number, value: number, bytes: number): void {
    const offset = this.start(code, bytes);
    this.buffer.writeUIntBE(value, offset, bytes);
  }

  /** Writes a code, and returns the offset of the bytes after it. */
  private start(code: number, bytes: number): number {
    const offset = this.reserve(1 + bytes);
    this.buffer[offset] = code;
    return offset + 1;
  }

  /** Returns the offset of the new bytes. It may replace `buffer`. */
  private reserve(bytes: number): number {
    const offset = this.length;
    this.length += bytes;
    if (this.length > VALUE_BYTES_MAX) throw new TypeError(`it exceeds ${VALUE_BYTES_MAX} bytes; cache its parts`);
    if (this.length > this.buffer.length) this.buffer = Buffer.concat([this.buffer], this.buffer.length + this.length);
    return offset;
  }
}
