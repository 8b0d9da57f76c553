/** Values of columns as the JSON of `HOARD.WRITE`, and back. `JSON.stringify` would drop or change many of them. */
import { inspect, types } from "node:util";
import { shared } from "../runtime.js";
import { builtinClassOf } from "../values/types.js";

/** The server allows 100 levels, of which the command or the column takes up to two. */
const DEPTH_MAX = 98;
/** Of a queue, table or column. */
export const NAME = /^[A-Za-z_]\w{0,62}$/;

class JsonDocument {
  readonly text: string;

  constructor(value: unknown) {
    this.text = encodeDocument(value, "Json");
  }
}

/** Any JSON value as a document, such as `null` or a string. Objects and arrays are documents without it. */
export const Json = shared("Json", () => JsonDocument);
export type Json = JsonDocument;

export function reject(subject: string, expected: string, value: unknown): never {
  throw new TypeError(`${subject} must be ${expected}, not ${inspect(value, { depth: -1, maxStringLength: 40 })}`);
}

export function isRecord(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && builtinClassOf(value) === "Object";
}

export function checkText(value: unknown, subject: string): string {
  if (typeof value !== "string") reject(subject, "a string", value);
  return value.isWellFormed() ? value : reject(subject, "a string without lone surrogates", value);
}

/** Returns nothing unless the value is exactly an integer of 64 bits. Drivers return those as strings. */
export function toInteger(value: unknown): bigint | undefined {
  const isDigits = typeof value === "string" && /^[+-]?\d{1,64}$/.test(value);
  if (!(isDigits || typeof value === "bigint" || Number.isSafeInteger(value))) return undefined;
  const integer = BigInt(value as string | number | bigint);
  return BigInt.asIntN(64, integer) === integer ? integer : undefined;
}

export function encodeInteger(value: unknown, subject: string): string {
  return String(toInteger(value) ?? reject(subject, "a safe integer, or a bigint of 64 bits", value));
}

export function encodeDocument(value: unknown, subject: string, depth = 0): string {
  if (typeof value === "string") return JSON.stringify(checkText(value, subject));
  if (value === null || typeof value === "boolean" || typeof value === "bigint") return String(value);
  if (typeof value === "number") {
    if (!Number.isFinite(value)) reject(subject, "a finite number", value);
    // From 1e21, a number has an exponent, and arrives as a float.
    const isRounded = Math.abs(value) > Number.MAX_SAFE_INTEGER && Math.abs(value) < 1e21;
    return isRounded ? reject(subject, "a safe integer, a bigint or a string", value) : String(value);
  }
  if (types.isDate(value)) return JSON.stringify(value.toJSON() ?? reject(subject, "a valid date", value));
  if (value instanceof Json) return value.text;
  if (depth >= DEPTH_MAX) throw new TypeError(`${subject} has a cycle, or more than ${DEPTH_MAX} levels`);
  const encodePart = (part: unknown) => encodeDocument(part, subject, depth + 1);
  if (Array.isArray(value)) return `[${Array.from(value, encodePart).join()}]`;
  if (isRecord(value)) return encodeObject(value, subject, encodePart);
  reject(depth > 0 ? `each part of ${subject}` : subject, "plain data, such as null or a string", value);
}

export function encodeObject(value: unknown, subject: string, encode: (part: unknown, name: string) => string): string {
  if (!isRecord(value)) reject(subject, "a plain object", value);
  const members = Object.entries(value).map(([name, it]) => `${encodeDocument(name, subject)}:${encode(it, name)}`);
  return `{${members.join()}}`;
}

export function encodeValue(value: unknown, subject: string): string {
  if (types.isUint8Array(value)) return `{"$bytes":"${Buffer.from(value).toString("hex")}"}`;
  const json = encodeDocument(value, subject);
  if (types.isDate(value)) return `{"$micros":${BigInt(value.getTime()) * 1000n}}`;
  return typeof value === "object" && value !== null ? `{"$json":${json}}` : json;
}

export function encodeColumns(columns: unknown): string {
  return encodeObject(columns, "the columns", (value, name) => encodeValue(value, `column ${name}`));
}

/** Returns the JSON of each member of a valid object. Parsing it would round numbers. */
export function splitObject(json: string): Map<string, string> {
  const members = new Map<string, string>();
  let depth = 0;
  let start = 0;
  let colon = 0;
  for (const { 0: token, index } of json.matchAll(/"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]/g)) {
    if (depth === 1 && token === ":") colon = index;
    if (depth === 1 && ",}".includes(token) && colon > start) {
      members.set(JSON.parse(json.slice(start + 1, colon)) as string, json.slice(colon + 1, index));
      start = index;
    }
    if ("{[".includes(token)) depth++;
    if ("}]".includes(token)) depth--;
  }
  return members;
}

/** Follows the type of the column's `old` value: drivers return numbers and documents as strings, too. */
export function decodeValue(json: string, old?: unknown): unknown {
  const members = json.startsWith("{") ? [...splitObject(json)] : [];
  const [tag, content = ""] = members.length === 1 ? members[0]! : [];
  if (tag === "$bytes") return Buffer.from(content.slice(1, -1), "hex");
  if (tag === "$micros") return new Date(Number(BigInt(content) / 1000n));
  const text = tag === "$json" ? content : json;
  if (typeof old === "string" && /^[-\d[{]/.test(json)) return text;
  if (typeof old === "bigint" && /^-?\d+$/.test(text)) return BigInt(text);
  return JSON.parse(text, (_, value: unknown, { source = "" }: { source?: string } = {}) =>
    /^-?\d+$/.test(source) && !Number.isSafeInteger(value) ? BigInt(source) : value,
  );
}
