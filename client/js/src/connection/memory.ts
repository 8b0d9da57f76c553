/**
 * `memory://`: the commands of a cache, executed in this process. It is for tests, and evicts nothing.
 *
 * Values expire by `Date.now`, so fake timers can advance them. Leases use real time, like the callers that wait.
 */
import { Refused } from "../errors.js";
import { NameMap } from "../name-map.js";
import { now, shared } from "../runtime.js";
import type { Request } from "./connection.js";
import type { Transport } from "./link.js";
import { type Command, type Reply, textOf } from "./resp.js";

interface Entry {
  /** `null` for a negative entry. */
  value: Buffer | null;
  staleAt: number;
  expiresAt: number;
  tags: string[];
}

interface Lease {
  token: string;
  endsAt: number;
  invalidatedTags: Set<string>;
}

export class MemoryStore implements Transport {
  private readonly entries = new NameMap<Entry>();
  private readonly leases = new NameMap<Lease>();
  private lastToken = 0;

  static of(database: string): MemoryStore {
    return shared(database, () => new MemoryStore());
  }

  exchange({ commands, onReply }: Request): Promise<Reply[]> {
    const replies = commands.map((command) => {
      const reply = this.execute(command);
      onReply?.(command, reply, now());
      return reply;
    });
    return Promise.resolve(replies);
  }

  private execute([verb, first, ...rest]: Command): Reply {
    const name = textOf(first);
    switch (verb) {
      case "HOARD.GET":
        return this.get(name, rest[0] === "LEASE" ? Number(rest[1]) : undefined);
      case "HOARD.SET":
        return this.set(name, rest);
      case "HOARD.FILL":
        return this.fill(name, textOf(rest[0]), parseEntry(rest.slice(1)));
      case "HOARD.RELEASE":
        return Number(this.lease(name)?.token === rest[0] && this.leases.delete(name));
      case "DEL":
        return Number(this.delete(name));
      case "HOARD.INVALIDATE":
        return first === "TAG" ? this.invalidateTag(textOf(rest[0])) : this.invalidatePrefix(textOf(rest[0]));
      default:
        return new Refused(`memory:// lacks the command ${textOf(verb)}`);
    }
  }

  private get(name: string, leaseMs: number | undefined): Reply {
    const entry = this.entry(name);
    if (entry?.value === null) return ["negative", timeUntil(entry.expiresAt)];
    if (entry && Date.now() < entry.staleAt) {
      return ["value", entry.value, timeUntil(entry.staleAt), timeUntil(entry.expiresAt)];
    }
    const other = this.lease(name);
    const token = leaseMs === undefined || other ? null : this.grant(name, leaseMs);
    if (entry) return ["stale", entry.value, token, timeUntil(entry.expiresAt)];
    if (leaseMs === undefined) return ["miss"];
    return other ? ["wait", other.endsAt - now()] : ["load", token, leaseMs];
  }

  private grant(name: string, leaseMs: number): string {
    const token = String(++this.lastToken);
    this.leases.set(name, { token, endsAt: now() + leaseMs, invalidatedTags: new Set() });
    return token;
  }

  private set(name: string, words: Command): Reply {
    // Only the argument of `IFEQ` is a buffer after the value.
    const expected = words.slice(1).find((word) => Buffer.isBuffer(word));
    if (expected && !this.entry(name)?.value?.equals(expected)) return null;
    if (words[1] === "NX" && this.entry(name)?.value) return null;
    this.leases.delete(name);
    this.entries.set(name, parseEntry(words));
    return "OK";
  }

  private fill(name: string, token: string, entry: Entry): Reply {
    const lease = this.lease(name);
    if (lease?.token !== token || entry.tags.some((tag) => lease.invalidatedTags.has(tag))) return 0;
    this.leases.delete(name);
    this.entries.set(name, entry);
    return 1;
  }

  private delete(name: string): boolean {
    const hadValue = Boolean(this.entry(name)?.value);
    this.entries.delete(name);
    this.leases.delete(name);
    return hadValue;
  }

  private invalidateTag(tag: string): Reply {
    for (const [name, entry] of this.entries) if (entry.tags.includes(tag)) this.delete(name);
    for (const lease of this.leases.values()) lease.invalidatedTags.add(tag);
    return "OK";
  }

  private invalidatePrefix(prefix: string): Reply {
    const names = [...this.entries.keys(), ...this.leases.keys()];
    return names.filter((name) => name.startsWith(prefix) && this.delete(name)).length;
  }

  private entry(name: string): Entry | undefined {
    if ((this.entries.get(name)?.expiresAt ?? Infinity) <= Date.now()) this.entries.delete(name);
    return this.entries.get(name);
  }

  private lease(name: string): Lease | undefined {
    if ((this.leases.get(name)?.endsAt ?? Infinity) <= now()) this.leases.delete(name);
    return this.leases.get(name);
  }
}

function parseEntry([value, ...options]: Command): Entry {
  const entry: Entry = { value: value as Buffer, staleAt: Infinity, expiresAt: Infinity, tags: [] };
  while (options.length > 0) {
    const option = options.shift();
    if (option === "NEGATIVE") entry.value = null;
    if (option === "PX") entry.expiresAt = Date.now() + Number(options.shift());
    if (option === "SOFT") entry.staleAt = Date.now() + Number(options.shift());
    if (option === "TAGS") entry.tags = options.splice(0, Number(options.shift())).map(textOf);
  }
  return entry;
}

function timeUntil(deadline: number): number {
  return deadline === Infinity ? -1 : deadline - Date.now();
}
