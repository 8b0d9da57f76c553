/** The public interface for writes to an SQL database, through a queue that merges them for `hoard-writer`. */
import { databaseOf, parseAddresses } from "../connection/address.js";
import { type Reply, refusalCodeOf, textOf } from "../connection/resp.js";
import { CacheError, DeadLetters, NotDone } from "../errors.js";
import { encodeText } from "../keys.js";
import { RunningWork } from "../running-work.js";
import { abortable, keepAlive, now } from "../runtime.js";
import { checkBoolean, checkNumber, checkOptions } from "../settings.js";
import { TELEMETRY_OPTIONS, Telemetry, type TelemetryOptions } from "../telemetry/telemetry.js";
import { MemoryQueue, type RecordedWrite } from "./memory-queue.js";
import { QueueMetrics } from "./metrics.js";
import { Queue } from "./queue.js";
import { type Row, argumentsOf } from "./rows.js";
import * as sql from "./sql-values.js";

/** Each further attempt means that a batch was written during the one before. */
const LOAD_ATTEMPTS_MAX = 10;

export interface WritesOptions extends TelemetryOptions {
  /** The any-key ports of one or more nodes, as in `redis://host:6379/1`. For tests, `memory://` only records. */
  urls: string | readonly string[];
  /** Default: `default`. */
  queue?: string;
  /** Without the cluster, a call rejects with `NotDone` after five times as long. Default: 1,000. */
  timeoutMs?: number;
  /** As for `Cache`. Default: false. */
  preferLeader?: boolean;
}

export interface WriteOptions {
  /** Rejects this call. An operation that was already sent is written once or never. */
  signal?: AbortSignal;
}

/** The columns of a row, if it exists, and the receipt of its bucket, if there is one. */
export type Selected = readonly [columns: object | null | undefined, receipt: unknown];

/**
 * An operation that resolves is written exactly once, or becomes a dead letter. After `InDoubt`, it is written once or
 * never; after other errors, never. Await an operation before another that must follow it.
 *
 * Only `put`, and a row with `orInsert`, create a missing row.
 */
export class Writes {
  // Private at run time too, so that logging it shows no password.
  readonly #queue: Queue | MemoryQueue;
  readonly #telemetry: Telemetry;
  readonly #metrics?: QueueMetrics;
  readonly #running = new RunningWork();
  #isOpen = false;

  constructor(options: WritesOptions) {
    checkOptions(options, ["urls", "queue", "timeoutMs", "preferLeader", ...TELEMETRY_OPTIONS]);
    const { urls, queue = "default", timeoutMs = 1000 } = options;
    if (!sql.NAME.test(sql.checkText(queue, "queue"))) {
      sql.reject("queue", "1 to 63 ASCII letters, digits or _, and not start with a digit", queue);
    }
    const addresses = parseAddresses(urls);
    const prefersLeader = checkBoolean("preferLeader", options.preferLeader);
    const route = { addresses, timeoutMs: checkNumber("timeoutMs", timeoutMs), isTracked: false, prefersLeader };
    const isMemory = addresses[0]!.scheme === "memory";
    this.#queue = isMemory ? MemoryQueue.of(queue, databaseOf(addresses[0]!)) : Queue.of(queue, route);
    this.#telemetry = new Telemetry(options, { "scatterhoard.queue": queue });
    if (this.#telemetry.meter) this.#metrics = QueueMetrics.of(this.#telemetry.meter, queue);
  }

  /** Adds to a counter, by default 1. NULL counts as 0. */
  add(row: Row, column: string, ...rest: [] | [amount: number | bigint, options?: WriteOptions]): Promise<void> {
    // A default parameter would also turn an amount that is `undefined` into 1.
    return this.#change(row, "ADD", column, rest.length > 0 ? rest[0] : 1, rest[1]);
  }

  /** Multiplies a counter. */
  mul(row: Row, column: string, factor: number | bigint, options?: WriteOptions): Promise<void> {
    return this.#change(row, "MUL", column, factor, options);
  }

  /** Sets a counter. `update` sets other values. */
  set(row: Row, column: string, number: number | bigint, options?: WriteOptions): Promise<void> {
    return this.#change(row, "SET", column, number, options);
  }

  /** Appends an element to a JSON array. */
  push(row: Row, column: string, element: unknown, options?: WriteOptions): Promise<void> {
    return this.#change(row, "PUSH", column, element, options);
  }

  /** Removes all equal elements from a JSON array. */
  remove(row: Row, column: string, element: unknown, options?: WriteOptions): Promise<void> {
    return this.#change(row, "REMOVE", column, element, options);
  }

  /** Sets a column to an empty JSON array. For a counter, use `set`. */
  async clear(row: Row, column: string, options?: WriteOptions): Promise<void> {
    return this.#write(row, ["CLEAR", sql.checkText(column, "the column")], options);
  }

  /** Sets a member of a JSON object. */
  async setMember(row: Row, column: string, key: MemberKey, value: unknown, options?: WriteOptions): Promise<void> {
    return this.merge(row, column, { [encodeMemberKey(key)]: value }, options);
  }

  /** Removes a member of a JSON object. */
  removeMember(row: Row, column: string, key: MemberKey, options?: WriteOptions): Promise<void> {
    return this.#change(row, "UNSET", column, key, options);
  }

  /** Sets several members of a JSON object. The others remain. */
  merge(row: Row, column: string, members: object, options?: WriteOptions): Promise<void> {
    return this.#change(row, "MERGE", column, members, options);
  }

  /** Sets columns, and creates the row if it is missing. The key needs a unique index. */
  async put(row: Row, columns: object, options?: WriteOptions): Promise<void> {
    return this.#write(row, ["PUT", sql.encodeColumns(columns)], options);
  }

  /** Sets columns of a row that exists. */
  async update(row: Row, columns: object, options?: WriteOptions): Promise<void> {
    return this.#write(row, ["UPDATE", sql.encodeColumns(columns)], options);
  }

  /** Deletes a row, if it exists. */
  async delete(row: Row, options?: WriteOptions): Promise<void> {
    return this.#write(row, ["DELETE"], options);
  }

  /**
   * Waits until the database has all operations of the queue that were acknowledged before, to any process. Rejects
   * with `NotWritten` after the timeout (default: 30,000), and with `DeadLetters` while the queue has rejected rows.
   */
  async waitUntilWritten(options: WriteOptions & { timeoutMs?: number } = {}): Promise<void> {
    checkOptions(options, ["timeoutMs", "signal"]);
    const { timeoutMs = 30_000, signal } = options;
    const deadline = now() + (timeoutMs === Infinity ? timeoutMs : checkNumber("timeoutMs", timeoutMs));
    const wait = () => keepAlive(this.#queue.waitUntilWritten(deadline, signal));
    const count = resultOf(await this.#telemetry.request("HOARD.WRITTEN", [], wait));
    if (count !== 0) throw new DeadLetters(Number(count));
  }

  /**
   * Returns the columns of a row as they will be after its pending operations, or `undefined` without a row.
   *
   * `select` returns the row in the database, and `SELECT number FROM scatterhoard_batches WHERE bucket = ?`, both from
   * **one** statement. It may be called again, and must select all columns that have operations. A row that is not yet
   * created lacks the defaults of its table.
   */
  async load(
    row: Row,
    select: (bucket: string) => Selected | PromiseLike<Selected>,
    options?: WriteOptions,
  ): Promise<Record<string, unknown> | undefined> {
    const read = (...words: string[]) =>
      this.#run(
        "HOARD.ROW",
        argumentsOf(row),
        (signal) => this.#queue.readRow(argumentsOf(row), words, signal),
        options,
      );
    const bucket = textOf(resultOf(await read()));
    for (let count = 0; count < LOAD_ATTEMPTS_MAX; count++) {
      const selected = await abortable(Promise.resolve(select(bucket)), options?.signal);
      if (selected?.length !== 2 || Array.isArray(selected[0]) || typeof (selected[0] ?? null) !== "object") {
        sql.reject("the result of select", "[columns, receipt]", selected);
      }
      const columns: Record<string, unknown> = { ...selected[0] };
      const content = selected[0] ? sql.encodeObject(columns, "the row", encodeSelected) : "null";
      const reply = await read(sql.encodeInteger(selected[1] ?? 0, "the receipt"), content);
      if (refusalCodeOf(reply) === "OUTDATED") continue;
      const json = (resultOf(reply) as Buffer).toString();
      if (json === "null") return undefined;
      const sent = sql.splitObject(content);
      const decode = ([name, it]: [string, string]) =>
        [name, it === sent.get(name) ? columns[name] : sql.decodeValue(it, columns[name])] as const;
      return Object.fromEntries([...sql.splitObject(row.json.key), ...sql.splitObject(json)].map(decode));
    }
    throw new NotDone(`the receipt of ${bucket} stays outdated: select it from the primary, outside a transaction`);
  }

  /** Returns the operations that a queue at `memory://` has got in this process, in order, and forgets them. */
  takeRecorded(): RecordedWrite[] {
    if (!("take" in this.#queue)) throw new TypeError("only a queue with the URL memory:// records its operations");
    return this.#queue.take();
  }

  /** Waits for running operations, and closes the connection unless others use it. A later call connects again. */
  async close(): Promise<void> {
    await keepAlive(this.#running.waitForEarlier(Infinity));
    if (this.#running.hasLaterWork) return;
    if (this.#isOpen) this.#queue.link?.release();
    this.#isOpen = false;
  }

  async #change(row: Row, verb: keyof typeof OPERANDS, column: string, operand: unknown, options?: WriteOptions) {
    sql.checkText(column, "the column");
    return this.#write(row, [verb, column, OPERANDS[verb](operand, `the value for ${column}`)], options);
  }

  async #write(row: Row, change: string[], options?: WriteOptions): Promise<void> {
    const name = argumentsOf(row);
    if (row.json.initial && change[0] !== "DELETE") change.unshift("INIT", row.json.initial);
    const sent = this.#run("HOARD.WRITE", name, (signal) => this.#queue.write(name, change, signal), options).then(
      resultOf,
    );
    await (this.#metrics?.measure(sent) ?? sent);
  }

  #run(
    command: string,
    [table, key]: string[],
    start: (signal?: AbortSignal) => Promise<Reply>,
    options: WriteOptions = {},
  ): Promise<Reply> {
    checkOptions(options, ["signal"]);
    options.signal?.throwIfAborted();
    if (!this.#isOpen) this.#queue.link?.retain();
    this.#isOpen = true;
    const work = this.#telemetry.request(command, [encodeText(`${table}:${key}`)], () => start(options.signal));
    this.#running.add(work);
    return keepAlive(abortable(work, options.signal));
  }
}

type MemberKey = string | number | bigint;

const OPERANDS = {
  ADD: sql.encodeInteger,
  MUL: sql.encodeInteger,
  SET: sql.encodeInteger,
  PUSH: sql.encodeDocument,
  REMOVE: sql.encodeDocument,
  MERGE: sql.encodeDocument,
  UNSET: encodeMemberKey,
};

function encodeMemberKey(key: unknown): string {
  return typeof key === "bigint" || Number.isSafeInteger(key) ? String(key) : sql.checkText(key, "a member's key");
}

/** A row may have values that cannot be written. The reply repeats their placeholder, so they stay unchanged. */
function encodeSelected(value: unknown, name: string): string {
  try {
    return sql.encodeValue(value, name);
  } catch {
    return '"<unsupported value>"';
  }
}

function resultOf(reply: Reply): Reply {
  if (reply instanceof CacheError) throw reply;
  return reply;
}
