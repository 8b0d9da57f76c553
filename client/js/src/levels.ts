/** The two levels of a cache, read by name: the near cache, and the cluster. */
import { databaseOf } from "./connection/address.js";
import { Client, type SendOptions } from "./connection/client.js";
import { Link, type Transport } from "./connection/link.js";
import { MemoryStore } from "./connection/memory.js";
import { type Command, type Reply, textOf } from "./connection/resp.js";
import { CacheError } from "./errors.js";
import { Invalidations } from "./invalidations.js";
import { NAME_BYTES_MAX } from "./keys.js";
import { Unstorable } from "./loading/unstorable.js";
import { type Log, messageOf } from "./log.js";
import { NameMap } from "./name-map.js";
import { NearCache } from "./near/near-cache.js";
import type { Tracking } from "./near/tracking.js";
import { now } from "./runtime.js";
import type { Settings } from "./settings.js";
import { Counters, observeCache } from "./stats.js";
import type { Telemetry } from "./telemetry/telemetry.js";
import { decode, isMarker } from "./values/format.js";
import { type Template, copyOf } from "./values/template.js";

/** Time for which a value after its soft deadline is served without asking for the right to reload it. */
export const STALE_MS = 1000;

/** The result of a read without a usable entry. `undefined` is an entry: the source has no value. */
export const MISS = Symbol("miss");

/** A load lease, with the old value or the marker that the key has. */
export interface Grant {
  /** The key that has the lease, if `current` is a fresh value: see `acquireDue`. */
  sibling?: string;
  token: string;
  current?: Buffer;
}

interface Times {
  /** The time for which the near cache may serve the entry. */
  usableMs: number;
  livesMs: number;
  /** The soft deadline has passed. */
  isStale: boolean;
}

export type Lookup =
  | ({ kind: "hit"; template: Template; stored?: Buffer; grant?: Grant } & Times)
  | { kind: "miss" | "unreadable"; grant?: Grant }
  /** Another caller has the lease. */
  | { kind: "leased"; leftMs: number; grant?: undefined }
  /** The cluster was not asked, or has failed. */
  | { kind: "bypassed"; error?: CacheError; grant?: undefined };

export class Levels {
  readonly counters = new Counters();
  readonly unstorable = new Unstorable();
  readonly client: Client;
  readonly invalidations: Invalidations;
  readonly tracking?: Tracking;
  readonly near?: NearCache;

  constructor(
    readonly settings: Settings,
    readonly log: Log,
    readonly telemetry?: Telemetry,
  ) {
    const transport = transportOf(settings);
    this.client = new Client(transport, log, telemetry, settings.outagePatienceMs);
    this.tracking = transport.tracking;
    this.near =
      this.tracking && new NearCache(this.tracking, settings.nearBytes, settings.maxStalenessMs, settings.prefix);
    this.invalidations = new Invalidations(settings, this.client, this.tracking, log);
    if (telemetry?.meter) observeCache(telemetry.meter, this, settings.name, this.counters, this.near);
  }

  /** Returns a copy of the value, or `MISS`. */
  getNear(name: string): unknown {
    if (this.invalidations.hides(name)) this.near?.remove(name);
    const entry = this.near?.get(name);
    const value = entry ? this.copy(entry.template) : MISS;
    if (value !== MISS) this.counters.nearHits++;
    return value;
  }

  /** Returns a value for one caller, or `MISS` if a custom type rejects its data. */
  copy(template: Template): unknown {
    try {
      return copyOf(template);
    } catch (error) {
      this.warnOfUnreadable(error);
      return MISS;
    }
  }

  /** Returns a value or `undefined` for each name, from the cluster. Throws the first error. */
  async getRemote(names: readonly string[]): Promise<NameMap<unknown>> {
    const values = new NameMap<unknown>();
    for (const [name, lookup] of await this.read(names, [], { timeoutMs: this.settings.patienceMs })) {
      if (lookup.kind === "bypassed" && lookup.error) throw lookup.error;
      const value = lookup.kind === "hit" ? this.copy(lookup.template) : MISS;
      if (value === MISS) this.counters.misses++;
      else this.counters.clusterHits++;
      values.set(name, value === MISS ? undefined : value);
    }
    return values;
  }

  /** Reads distinct names, and asks for load leases. The caller must use or release each grant. */
  acquire(names: readonly string[], { isUntraced = false } = {}): Promise<NameMap<Lookup>> {
    const { leaseMs, timeoutMs } = this.settings;
    return this.read(names, ["LEASE", Math.ceil(leaseMs), "STALE"], { timeoutMs, isUntraced });
  }

  /** Reads from the cluster, without counts or a span. */
  peek(names: readonly string[]): Promise<NameMap<Lookup>> {
    return this.read(names, [], { timeoutMs: this.settings.timeoutMs, isUntraced: true });
  }

  /** Sends commands that may be repeated, and that may fail. They have no span. */
  attempt(commands: readonly Command[]): Promise<Reply[]> {
    return this.client.send(commands, { timeoutMs: this.settings.timeoutMs, isUntraced: true });
  }

  private async read(names: readonly string[], options: Command, { timeoutMs, isUntraced }: SendOptions) {
    const lookups = new NameMap<Lookup>();
    const commands: Command[] = [];
    for (const name of names) {
      lookups.set(name, { kind: "bypassed" });
      if (name.length > NAME_BYTES_MAX) this.log.warnOnce(`a key of more than ${NAME_BYTES_MAX} bytes is not cached`);
      else if (!this.invalidations.hides(name)) commands.push(["HOARD.GET", name, ...options]);
    }
    this.near?.probeIfDue(now());
    const replies = await this.client.send(commands, {
      timeoutMs,
      isUntraced,
      isHit: () => names.every((name) => lookups.get(name)?.kind === "hit"),
      isReadOnly: options.length === 0,
      onReply: (command, reply, sentAt) => lookups.set(nameOf(command), this.accept(nameOf(command), reply, sentAt)),
      onLateReply: (command, reply) => {
        const { grant } = this.parse(reply);
        if (grant) void this.attempt([["HOARD.RELEASE", nameOf(command), grant.token]]);
      },
    });
    replies.forEach((error, index) => {
      if (error instanceof CacheError) lookups.set(nameOf(commands[index]!), { kind: "bypassed", error });
    });
    return lookups;
  }

  private accept(name: string, reply: Reply, sentAt: number): Lookup {
    const lookup = this.parse(reply);
    if (lookup.kind === "hit") this.unstorable.forget(name);
    if (lookup.kind !== "hit" || this.invalidations.hides(name)) this.near?.remove(name);
    else this.near?.put(name, lookup.template, sentAt + lookup.usableMs, lookup);
    return lookup;
  }

  /** `docs/use/extensions.md`, "Single-flight loading", has the replies. */
  private parse(reply: Reply): Lookup {
    if (!Array.isArray(reply)) return { kind: "bypassed" };
    const kind = textOf(reply[0]);
    const livesMs = durationOf(reply[kind === "negative" ? 1 : 3]);
    switch (kind) {
      case "value": {
        const usableMs = Math.min(durationOf(reply[2]), livesMs);
        return this.parseValue(reply[1] as Buffer, { usableMs, livesMs, isStale: false });
      }
      case "stale": {
        const current = reply[1] as Buffer;
        const grant = reply[2] === null ? undefined : { token: textOf(reply[2]), current };
        return this.parseValue(current, { usableMs: Math.min(STALE_MS, livesMs), livesMs, isStale: true }, grant);
      }
      case "negative":
        return { kind: "hit", template: undefined, usableMs: livesMs, livesMs, isStale: false };
      case "load":
        return { kind: "miss", grant: { token: textOf(reply[1]) } };
      case "wait":
        return { kind: "leased", leftMs: Number(reply[1]) };
      default:
        return { kind: "miss" };
    }
  }

  private parseValue(stored: Buffer, { usableMs, livesMs, isStale }: Times, grant?: Grant): Lookup {
    if (isMarker(stored)) return { kind: "miss", grant };
    try {
      return { kind: "hit", template: decode(stored, this.settings.types), stored, usableMs, livesMs, isStale, grant };
    } catch (error) {
      this.warnOfUnreadable(error);
      return { kind: "unreadable", grant };
    }
  }

  private warnOfUnreadable(error: unknown): void {
    this.log.warnOnce(`a stored value cannot be read, and is a miss: ${messageOf(error)}`);
  }
}

function transportOf({ addresses, timeoutMs, nearBytes, prefersLeader }: Settings): Transport {
  if (addresses[0]?.scheme === "memory") return MemoryStore.of(databaseOf(addresses[0]));
  return Link.of({ addresses, timeoutMs, isTracked: nearBytes > 0, prefersLeader });
}

function nameOf(command: Command): string {
  return command[1] as string;
}

function durationOf(reply: Reply | undefined): number {
  return reply === -1 ? Infinity : Number(reply);
}
