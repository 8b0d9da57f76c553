/**
 * Writes and invalidations of a cache, in the order of their calls.
 *
 * Applications often do not await `set`. A retry, or the connection for large values, could then store a value after
 * a later write or invalidation. So these wait for the earlier writes of their keys.
 */
import { type Command, type Reply, throwErrors } from "./connection/resp.js";
import { CacheError, NotDone, PermissionDenied, Refused } from "./errors.js";
import type { Scope } from "./invalidations.js";
import { NAME_BYTES_MAX } from "./keys.js";
import type { Levels } from "./levels.js";
import type { Lifetime } from "./lifetime.js";
import { messageOf } from "./log.js";
import { NameMap } from "./name-map.js";
import { now } from "./runtime.js";
import { encode } from "./values/format.js";

/** Approximate memory of a waiting call without its keys and values. */
const CALL_BYTES = 2048;

export class Updates {
  /** The last running write of each name. The promises never reject. */
  private readonly writes = new NameMap<Promise<unknown>>();
  private pendingBytes = 0;

  constructor(private readonly levels: Levels) {}

  /** Encodes the values at once. Deletes the keys whose values cannot be stored, and throws the first error. */
  async set(values: NameMap<unknown>, lifetime: Lifetime): Promise<void> {
    const entries = new NameMap<Command>();
    let rejection: TypeError | undefined;
    for (const [name, value] of values) {
      try {
        if (name.length > NAME_BYTES_MAX) throw new RangeError(`its key has more than ${NAME_BYTES_MAX} bytes`);
        const { types, compression } = this.levels.settings;
        const entry = lifetime.entryOf(value === undefined ? null : encode(value, types, compression));
        if (entry) entries.set(name, entry);
      } catch (cause) {
        rejection ??= new TypeError(`cannot cache this value: ${messageOf(cause)}`, { cause });
      }
    }
    const unstored = [...values.keys()].filter((name) => !entries.has(name));
    const replies = await Promise.all([this.writeInOrder(entries), this.invalidate("KEY", unstored)]);
    if (rejection) throw rejection;
    replies.forEach(throwErrors);
  }

  /** Returns replies or errors. */
  async invalidate(scope: Scope, targets: readonly string[]): Promise<Reply[]> {
    // A longer key has no value.
    const sent = targets.filter((target) => target.length <= NAME_BYTES_MAX);
    if (sent.length === 0) return [];
    const earlier = this.writesOf(scope === "KEY" ? sent : [...this.writes.keys()]);
    if (earlier) await earlier;
    return this.levels.invalidations.send(scope, sent);
  }

  private writesOf(names: readonly string[]): Promise<unknown> | undefined {
    const writes = new Set(names.flatMap((name) => this.writes.get(name) ?? []));
    return writes.size > 0 ? Promise.all(writes) : undefined;
  }

  private async writeInOrder(entries: NameMap<Command>): Promise<Reply[]> {
    const names = [...entries.keys()];
    if (this.pendingBytes >= this.levels.settings.pendingWriteBytesMax) {
      const error = new NotDone("not sent: too many writes are waiting; await `set`, or raise `pendingWriteBytesMax`");
      return names.map(() => error);
    }
    let bytes = CALL_BYTES;
    for (const [name, [value]] of entries) bytes += name.length + (value as Buffer | string).length;
    this.pendingBytes += bytes;
    const deadline = now() + this.levels.settings.patienceMs;
    const start = () => this.write(entries, deadline);
    const write = this.writesOf(names)?.then(start) ?? start();
    for (const name of names) this.writes.set(name, write);
    const replies = await write;
    this.pendingBytes -= bytes;
    for (const name of names) if (this.writes.get(name) === write) this.writes.delete(name);
    return replies;
  }

  private async write(entries: NameMap<Command>, deadline: number): Promise<Reply[]> {
    const { client, tracking, invalidations } = this.levels;
    const names = [...entries.keys()];
    const commands = Array.from(entries, ([name, entry]) => ["HOARD.SET", name, ...entry]);
    const confirm = invalidations.beginAttempt("KEY");
    tracking?.remove(names);
    const replies = await client.send(commands, { timeoutMs: deadline - now(), isAtMostOnce: true });
    invalidations.dropNear("KEY", names);
    const outdated = [];
    for (const [index, name] of names.entries()) {
      const reply = replies[index];
      if (!(reply instanceof CacheError)) confirm(name);
      // For example without memory.
      else if (reply instanceof Refused && !(reply instanceof PermissionDenied)) outdated.push(name);
    }
    if (outdated.length > 0) await invalidations.send("KEY", outdated);
    return replies;
  }
}
