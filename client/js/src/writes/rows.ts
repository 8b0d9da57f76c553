/** Tables and their rows. A queue compares the bytes of keys, so each key gets one form: that of the Rust library. */
import { types } from "node:util";
import { checkOptions } from "../settings.js";
import { checkText, encodeColumns, encodeObject, encodeValue, isRecord, reject, toInteger } from "./sql-values.js";

export type KeyType = "integer" | "text" | "bytes" | "boolean" | "uuid" | "decimal" | "date" | "time" | "timestamp";
export type KeyValue = string | number | bigint | boolean | Uint8Array | Date;

/** `convert` returns nothing for a value that does not fit. */
const KEY_TYPES: Record<KeyType, { expected: string; convert: (value: unknown) => KeyValue | undefined }> = {
  integer: { expected: "a safe integer, or a bigint or digits of 64 bits", convert: toInteger },
  text: { expected: "a string", convert: toText },
  bytes: { expected: "a Uint8Array", convert: (it) => (types.isUint8Array(it) ? it : undefined) },
  boolean: { expected: "a boolean", convert: (it) => [false, true].find((key) => it === key || it === Number(key)) },
  uuid: { expected: "a UUID", convert: toUuid },
  decimal: { expected: 'a string like "19.99"', convert: toDecimal },
  // The day of a `Date` depends on the time zone.
  date: { expected: 'a string like "2026-01-31"', convert: toDay },
  time: { expected: 'a string like "23:59:00"', convert: toTime },
  timestamp: { expected: 'a Date, or a string like "2026-01-31T23:59:00.000Z"', convert: toTimestamp },
};

/** A table, or `schema.table`, with the types of its key columns: `new Table("posts", { id: "integer" })`. */
export class Table {
  /** If it is declared, each row needs `withGroup`. */
  readonly group?: KeyType;

  constructor(
    readonly name: string,
    readonly key: Readonly<Record<string, KeyType>>,
    options: { group?: KeyType } = {},
  ) {
    checkText(name, "the name of a table");
    checkOptions(options, ["group"]);
    if (!isRecord(key) || Object.keys(key).length === 0) reject(`the key of ${name}`, 'like { id: "integer" }', key);
    for (const type of [...Object.values(key), options.group ?? "text"]) {
      if (!Object.hasOwn(KEY_TYPES, type)) reject("a key type", `one of ${Object.keys(KEY_TYPES).join(", ")}`, type);
    }
    this.group = options.group;
  }

  /** Names a row by its key: `posts.row(17)`, or `daily.row({ post: 17, day: "2026-01-31" })`. */
  row(...values: KeyValue[] | [Readonly<Record<string, KeyValue>>]): Row {
    const columns = Object.keys(this.key);
    const byName = values.length === 1 && isRecord(values[0]) ? values[0] : undefined;
    if (Object.keys(byName ?? values).length !== columns.length) {
      throw new TypeError(`a row of ${this.name} needs one value for each of: ${columns.join(", ")}`);
    }
    const key = encodeObject(this.key, "the key", (type, name) =>
      encodeKey(byName ? byName[name] : values[columns.indexOf(name)], type as KeyType, `key ${this.name}.${name}`),
    );
    return new Row(this, { key });
  }
}

/** The result of `Table.row`. Its methods return a new row. */
export class Row {
  constructor(
    readonly table: Table,
    readonly json: Readonly<{ key: string; group?: string; initial?: string }>,
  ) {}

  /** An operation first creates the row with these values if it is missing. The key needs a unique index. */
  orInsert(columns: object = {}): Row {
    return new Row(this.table, { ...this.json, initial: encodeColumns(columns) });
  }

  /**
   * Rows of one group are written in order, as foreign keys require. Always name a row with the same group. Unless the
   * table declares their type, `"17"` and `17` are two groups.
   */
  withGroup(value: KeyValue): Row {
    const { table } = this;
    const subject = `the group of ${table.name}`;
    const group = table.group ? encodeKey(value, table.group, subject) : encodeValue(value, subject);
    return new Row(table, { ...this.json, group });
  }
}

/** Returns the arguments for table, key and group. */
export function argumentsOf(row: Row): string[] {
  // Not `instanceof`: the row may be from another copy of this package.
  const { key, group } = row?.json?.key ? row.json : reject("the row", "a result of Table.row", row);
  if (row.table.group && !group) throw new TypeError(`${row.table.name} declares a group, so its rows need withGroup`);
  return [row.table.name, key, ...(group ? ["GROUP", group] : [])];
}

function encodeKey(value: unknown, type: KeyType, subject: string): string {
  const { expected, convert } = KEY_TYPES[type];
  return encodeValue(convert(value) ?? reject(subject, expected, value), subject);
}

function toText(value: unknown): string | undefined {
  const isExact = typeof value === "string" || typeof value === "bigint" || Number.isSafeInteger(value);
  return isExact ? String(value) : undefined;
}

function match(value: unknown, pattern: RegExp): string[] {
  return pattern.exec(toText(value) ?? "")?.slice(1) ?? [];
}

function toUuid(value: unknown): string | undefined {
  const parts = match(value, /^([\da-f]{8})-?([\da-f]{4})-?([\da-f]{4})-?([\da-f]{4})-?([\da-f]{12})$/i);
  return parts.join("-").toLowerCase() || undefined;
}

function toDecimal(value: unknown): bigint | string | undefined {
  const [sign, whole, fraction] = match(value, /^([+-]?)(\d{1,1000})(?:(\.\d{0,999}[1-9])0*|\.0*)?$/);
  const shortest = whole && `${sign === "-" ? sign : ""}${BigInt(whole)}${fraction ?? ""}`;
  return toInteger(shortest) ?? shortest;
}

function toDay(value: unknown): string | undefined {
  const [day] = match(value, /^(\d{4}-\d\d-\d\d)$/);
  // `Date` turns February 30 into a day in March.
  return day && new Date(day).toJSON()?.startsWith(day) ? day : undefined;
}

function toTime(value: unknown): string | undefined {
  const pattern = /^((?:[01]\d|2[0-3]):[0-5]\d)(?:(:[0-5]\d)(\.\d{1,6})?)?$/;
  const [minute, second = ":00", fraction = ""] = match(value, pattern);
  return minute && minute + second + (Number(fraction) ? fraction.padEnd(7, "0") : "");
}

function toTimestamp(value: unknown): Date | undefined {
  if (types.isDate(value)) return value;
  const [day, time] = match(value, /^(.{10})[T ](\d\d:\d\d(?::\d\d(?:\.\d{1,3}0*)?)?(?:Z|[+-]\d\d:\d\d))$/);
  return toDay(day) ? new Date(`${day}T${time}`) : undefined;
}
