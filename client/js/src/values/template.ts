/**
 * A *template* is a decoded value that the application never sees. Each reader gets a copy, so a mutation reaches no
 * other caller. Freezing would protect neither dates nor maps, and `structuredClone` is much slower.
 */
import { types } from "node:util";
import type { CustomType } from "./types.js";

/** `undefined` means that the source has no value. */
export type Template = unknown;

/** An instance of a custom type within a template. Only its `decode` can create a copy. */
export class CustomValue {
  constructor(
    readonly type: CustomType,
    readonly data: Template,
  ) {}
}

/** Throws the errors of custom types. */
export function copyOf(template: Template): unknown {
  if (typeof template !== "object" || template === null) return template;
  if (Array.isArray(template)) return template.map(copyOf);
  const prototype: unknown = Object.getPrototypeOf(template);
  if (prototype === Object.prototype) return copyRecord(template);
  if (prototype === null) return Object.setPrototypeOf(copyRecord(template), null);
  if (template instanceof CustomValue) return template.type.decode(copyOf(template.data));
  if (template instanceof Map) return new Map(Array.from(template, ([key, item]) => [copyOf(key), copyOf(item)]));
  if (template instanceof Set) return new Set(Array.from(template, copyOf));
  if (types.isDate(template)) return new Date(template.getTime());
  if (Buffer.isBuffer(template)) return Buffer.from(template.buffer.slice(0));
  return (template as NodeJS.TypedArray | ArrayBuffer).slice(0);
}

function copyRecord(template: object): object {
  const copy: Record<string, unknown> = { ...template };
  for (const key in copy) {
    const item = copy[key];
    if (typeof item === "object" && Object.hasOwn(copy, key)) copy[key] = copyOf(item);
  }
  return copy;
}

/** Approximate sizes in V8 on 64 bits. A property includes its share of a hidden class or a dictionary. */
const BYTES = { primitive: 16, element: 8, hole: 12, property: 64, object: 64, date: 112, container: 200 };
const GAP_MAX = 1024;
const NOT_LATIN1 = /[\u0100-\uffff]/;

/** Estimates the bytes that a template retains. Its encoded size can be fifty times smaller. */
export function memoryOf(template: Template): number {
  if (typeof template === "string") return BYTES.primitive + template.length * (NOT_LATIN1.test(template) ? 2 : 1);
  if (typeof template === "bigint") return BYTES.primitive + template.toString(16).length;
  if (typeof template !== "object" || template === null) return BYTES.primitive;
  if (Array.isArray(template)) return BYTES.object + sum(template, BYTES.element);
  if (template instanceof CustomValue) return BYTES.object + memoryOf(template.data);
  if (template instanceof Map)
    return BYTES.container + sum(template.keys(), BYTES.property) + sum(template.values(), 0);
  if (template instanceof Set) return BYTES.container + sum(template, BYTES.property);
  if (types.isDate(template)) return BYTES.date;
  if (ArrayBuffer.isView(template) || types.isArrayBuffer(template)) return BYTES.container + template.byteLength;
  const keys = Object.keys(template);
  return BYTES.object + sum(keys, BYTES.property) + sum(Object.values(template), 0) + memoryOfHoles(keys);
}

/** V8 keeps integer keys, such as ids, in an array with holes, up to the first large gap. They are listed first. */
function memoryOfHoles(keys: string[]): number {
  let last = 0;
  for (const key of keys) {
    const gap = Number(key) - last;
    if (!(Number.isInteger(gap) && 0 <= gap && gap <= GAP_MAX)) break;
    last += gap;
  }
  return last * BYTES.hole;
}

function sum(items: Iterable<Template>, overheadBytes: number): number {
  let bytes = 0;
  for (const item of items) bytes += overheadBytes + memoryOf(item);
  return bytes;
}
