/** The effect of an operation on a row, as the cluster computes it. Values stay JSON, so that no number is rounded. */
import { isDeepStrictEqual } from "node:util";
import { Refused } from "../errors.js";
import { decodeValue, splitObject, toInteger } from "./sql-values.js";

/** `undefined` is a missing row. */
type Columns = Map<string, string> | undefined;

export interface Change {
  initial?: string;
  verb: string;
  column?: string;
  operand: string;
}

/** Splits the last arguments of `HOARD.WRITE`. */
export function parseChange(words: string[]): Change {
  const initial = words[0] === "INIT" ? words[1] : undefined;
  const [verb = "", ...rest] = words.slice(initial ? 2 : 0);
  const column = ["PUT", "UPDATE", "DELETE"].includes(verb) ? undefined : rest.shift();
  return { initial, verb, column, operand: rest.join() };
}

export function apply({ initial, verb, column, operand }: Change, columns: Columns): Columns {
  if (initial || verb === "PUT") columns ??= splitObject(initial ?? "{}");
  if (!columns || verb === "DELETE") return undefined;
  if (column === undefined) return new Map([...columns, ...splitObject(operand)]);
  const compute = ["ADD", "MUL", "SET"].includes(verb) ? changeCounter : changeDocument;
  const json = compute(verb, columns.get(column) ?? "null", operand);
  if (!json) throw new Refused(`cannot apply ${verb} to ${column}: its value has another type, or exceeds 64 bits`);
  return columns.set(column, json);
}

function changeCounter(verb: string, old: string, operand: string): string | undefined {
  if (verb === "SET") return operand;
  const [factor, amount] = verb === "MUL" ? [BigInt(operand), 0n] : [1n, BigInt(operand)];
  if (old === "null") return String(amount);
  if (/^-?\d+$/.test(old)) return toInteger(BigInt(old) * factor + amount)?.toString();
  if (/^[-\d]/.test(old)) return String(Number(old) * Number(factor) + Number(amount));
  const [, whole, fraction = ""] = /^"(-?\d+)(?:\.(\d+))?"$/.exec(old) ?? [];
  if (!whole) return undefined;
  const unit = 10n ** BigInt(fraction.length);
  const sum = BigInt(whole + fraction) * factor + amount * unit;
  const size = sum < 0n ? -sum : sum;
  return `"${sum < 0n ? "-" : ""}${size / unit}${fraction && `.${String(size % unit).padStart(fraction.length, "0")}`}"`;
}

function changeDocument(verb: string, old: string, operand: string): string | undefined {
  if (verb === "CLEAR") return "[]";
  const text = decodeValue(old, "") ?? "null";
  const document = typeof text === "string" && /^\s*[[{n]/.test(text) ? parseExactly(text) : undefined;
  const isList = verb === "PUSH" || verb === "REMOVE";
  if (document === undefined || (document !== null && Array.isArray(document) !== isList)) return undefined;
  if (isList) {
    const elements = (document ?? []) as unknown[];
    const given = parseExactly(operand);
    return JSON.stringify(
      verb === "PUSH" ? [...elements, given] : elements.filter((it) => !isDeepStrictEqual(it, given)),
    );
  }
  const members = verb === "MERGE" ? (parseExactly(operand) as object) : { [operand]: undefined };
  return JSON.stringify({ $json: { ...document, ...members } });
}

/** Numbers keep their spelling. Returns `undefined` for a text that is no JSON. */
function parseExactly(text: string): unknown {
  const { rawJSON } = JSON as unknown as { rawJSON: (source?: string) => unknown };
  try {
    return JSON.parse(text, (_, value: unknown, { source }: { source?: string } = {}) =>
      typeof value === "number" ? rawJSON(source) : value,
    );
  } catch {
    return undefined;
  }
}
