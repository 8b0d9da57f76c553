import { types } from "node:util";
import { CustomValue, type Template } from "./template.js";
import type { CustomTypes } from "./types.js";

/**
 * Returns a text that is equal for equal values, whatever the order of their properties, maps and sets.
 * Stored keys depend on it, so it must not change.
 */
export function canonicalText(template: Template, customTypes: CustomTypes): string {
  if (typeof template !== "object" || template === null) return literalOf(template)!;
  const textOf = (part: Template) => canonicalText(part, customTypes);
  const sorted = (parts: Iterable<Template>) => Array.from(parts, textOf).sort().join();
  if (Array.isArray(template)) return `[${template.map(textOf).join()}]`;
  if (template instanceof CustomValue) {
    const name = [...customTypes.keys()].find((it) => customTypes.get(it) === template.type);
    return `${textOf(name)}(${textOf(template.data)})`;
  }
  if (template instanceof Map) return `Map(${sorted(template)})`;
  if (template instanceof Set) return `Set(${sorted(template)})`;
  if (types.isDate(template)) return `Date(${template.getTime()})`;
  if (types.isTypedArray(template) || types.isArrayBuffer(template)) {
    const bytes = Buffer.copyBytesFrom(types.isTypedArray(template) ? template : new Uint8Array(template));
    return `${template.constructor.name}(${bytes.toString("base64")})`;
  }
  return `{${sorted(Object.entries(template))}}`;
}

/** Returns nothing for an object, a function or a symbol. */
export function literalOf(value: unknown): string | undefined {
  if (typeof value === "string") return JSON.stringify(value);
  if (typeof value === "bigint") return `${value}n`;
  if (typeof value === "number") return Object.is(value, -0) ? "-0" : String(value);
  return typeof value === "boolean" || value === null || value === undefined ? String(value) : undefined;
}
