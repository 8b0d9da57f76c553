/** The queues of `memory://`, for tests. They have no worker, so operations stay pending until a test takes them. */
import type { Reply } from "../connection/resp.js";
import { Full, Refused } from "../errors.js";
import { shared } from "../runtime.js";
import { type Change, apply, parseChange } from "./effects.js";
import { NAME, decodeValue, splitObject } from "./sql-values.js";

/** A program that is no test must not lose its writes unnoticed. */
const RECORDED_COUNT_MAX = 100_000;

/** An operation as a worker would get it. */
export interface RecordedWrite {
  /** The name of the method. `setMember` is a `merge`. */
  operation: string;
  table: string;
  key: Record<string, unknown>;
  column?: string;
  /** For `put` and `update`, the columns. */
  value?: unknown;
  /** The columns of `orInsert`. */
  initial?: Record<string, unknown>;
}

export class MemoryQueue {
  readonly link = undefined;
  private readonly pending: { row: string[]; change: Change }[] = [];

  private constructor(private readonly name: string) {}

  static of(name: string, database: string): MemoryQueue {
    return shared(`${database}/${name}`, () => new MemoryQueue(name));
  }

  write(row: string[], words: string[]): Promise<Reply> {
    const change = parseChange(words);
    const { table, key, column, value, initial } = describe(row, change);
    const columns = { ...key, ...initial, ...(column === undefined ? (value as object) : { [column]: value }) };
    const invalid = [...table.split("."), ...Object.keys(columns)].find((it) => !NAME.test(it));
    if (invalid !== undefined) throw new Refused(`${JSON.stringify(invalid)} is no valid name of a table or column`);
    if (change.verb === "MERGE" && !change.operand.startsWith("{")) throw new Refused("merge needs an object");
    if (this.pending.length >= RECORDED_COUNT_MAX) {
      throw new Full("memory:// has no worker, and its queue is full; call takeRecorded()");
    }
    this.pending.push({ row, change });
    return Promise.resolve("OK");
  }

  readRow(row: string[], [, selected]: string[]): Promise<Reply> {
    if (selected === undefined) return Promise.resolve(`${this.name}:0`);
    let columns = selected === "null" ? undefined : splitObject(selected);
    for (const it of this.pending) if (it.row.join() === row.join()) columns = apply(it.change, columns);
    const members = columns && [...columns].map(([name, json]) => `${JSON.stringify(name)}:${json}`);
    return Promise.resolve(Buffer.from(members ? `{${members.join()}}` : "null"));
  }

  waitUntilWritten(): Promise<Reply> {
    return Promise.resolve(0);
  }

  take(): RecordedWrite[] {
    return this.pending.splice(0).map(({ row, change }) => describe(row, change));
  }
}

function describe([table = "", key = ""]: string[], { initial, verb, column, operand }: Change): RecordedWrite {
  const write: RecordedWrite = { operation: verb.toLowerCase(), table, key: decodeColumns(key) };
  if (column !== undefined) write.column = column;
  if (initial) write.initial = decodeColumns(initial);
  if (verb === "UNSET") return { ...write, operation: "removeMember", value: operand };
  if (operand) write.value = column === undefined ? decodeColumns(operand) : decodeValue(`{"$json":${operand}}`);
  return write;
}

function decodeColumns(json: string): Record<string, unknown> {
  return Object.fromEntries([...splitObject(json)].map(([name, it]) => [name, decodeValue(it)]));
}
