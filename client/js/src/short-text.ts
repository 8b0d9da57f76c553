/**
 * Decodes the short strings that recur in replies, such as the names of properties. Finding a known one is several
 * times faster than `Buffer.toString`, and V8 has already hashed it.
 */

const BYTES_MAX = 24;
/** By the hash of their bytes. A collision replaces the older string. */
const known = new Array<string>(4096).fill("");

export function decodeText(data: Buffer, start: number, end: number, encoding: "utf8" | "latin1"): string {
  if (end - start > BYTES_MAX) return data.toString(encoding, start, end);
  let hash = 0;
  for (let index = start; index < end; index++) {
    // Only ASCII is the same in both encodings.
    if (data[index]! > 0x7f) return data.toString(encoding, start, end);
    hash = (31 * hash + data[index]!) & (known.length - 1);
  }
  const text = known[hash]!;
  let isEqual = text.length === end - start;
  for (let index = 0; isEqual && index < text.length; index++) isEqual = text.charCodeAt(index) === data[start + index];
  return isEqual ? text : (known[hash] = data.toString(encoding, start, end));
}
