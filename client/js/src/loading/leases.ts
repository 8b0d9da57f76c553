/**
 * The load leases for one call of a loader. A result is stored unless its key was written or invalidated meanwhile,
 * even if the lease has expired.
 *
 * A late result needs a *witness*: an entry with the tags of the load, and with a stamp that makes its bytes unique.
 * Each write and invalidation that would void the lease also removes the witness, so `IFEQ witness` can replace the
 * token. For a reload, the witness is the old value. For a miss, it is a *marker*, an entry without a value that is
 * stored shortly before the lease ends. Its soft deadline is that end, so the next caller gets a lease as usual.
 */
import type { Command, Reply } from "../connection/resp.js";
import { Refused, Unavailable } from "../errors.js";
import type { Grant, Levels } from "../levels.js";
import type { Lifetime, Stored } from "../lifetime.js";
import { type NameMap, NameSet } from "../name-map.js";
import { now, startTimer } from "../runtime.js";
import { createMarker, hasStamp, isMarker } from "../values/format.js";
import type { Witness } from "./witness.js";

/** The time to store a marker; at most a third of the lease. */
const MARGIN_MS_MAX = 2000;
const RENEWAL_MS = 5000;
/** A marker lives this much longer than a lease, so that it soon disappears if its process dies. */
const MARKER_EXTRA_MS = 3 * RENEWAL_MS;
/** A loader that hangs does not keep its marker forever. */
const LATE_MS_MAX = 3_600_000;

interface Lease extends Grant {
  name: string;
  witness?: Buffer;
}

export class Leases {
  private readonly leases: Lease[];
  private readonly lifetime: Lifetime;
  private timer?: NodeJS.Timeout;
  private marking?: Promise<void>;

  constructor(
    private readonly levels: Levels,
    private readonly request: { lifetime: Lifetime; witness?: Witness },
    grants: NameMap<Grant>,
    private readonly endsAt: number,
  ) {
    const { tags } = (this.lifetime = request.lifetime);
    this.leases = Array.from(grants, ([name, { token, current, sibling }]) => {
      return { name, token, current, sibling, witness: current && hasStamp(current, tags) ? current : undefined };
    });
    if (this.haveOldValues) return;
    const marginMs = Math.min(levels.settings.leaseMs / 3, MARGIN_MS_MAX);
    this.schedule(endsAt - marginMs - now(), () => this.mark());
  }

  get names(): string[] {
    return this.leases.map((lease) => lease.name);
  }

  get haveOldValues(): boolean {
    return this.leases.every(isReload);
  }

  /** Stores the results, and ends all leases. Returns the names of the results that were accepted. */
  async fill(results: NameMap<Stored>): Promise<NameSet> {
    await this.stopMarking();
    const filled = new NameSet();
    const fill = async (lease: Lease) => {
      const reply = await this.fillOne(lease, results.get(lease.name));
      if (reply === 1) filled.add(lease.name);
      return reply;
    };
    const fillAll = () => Promise.all(this.leases.map(fill));
    const { telemetry } = this.levels;
    const sent = this.names.filter((name) => results.has(name));
    await (telemetry && sent.length > 0 ? telemetry.request("HOARD.FILL", sent, fillAll) : fillAll());
    // A fill ends the tracking of its key, so only the next read adds the value to the near cache.
    this.levels.tracking?.remove(this.names);
    return filled;
  }

  /** Lets the next caller load. If this fails, the leases expire. */
  async release(): Promise<void> {
    await this.stopMarking();
    await this.levels.attempt(this.leases.flatMap(releaseCommands));
  }

  /** Returns 1 if the result was accepted, and otherwise the reply or the error. */
  private async fillOne(lease: Lease, stored: Stored | undefined): Promise<Reply | undefined> {
    const { levels } = this;
    // The cluster would accept a fill that a pending invalidation should have voided.
    const isStorable = stored !== undefined && !levels.invalidations.hides(lease.name);
    const entry = isStorable ? this.lifetime.entryOf(stored) : undefined;
    const [reply] = entry ? await levels.attempt([fillCommand(lease, entry)]) : [];
    if (reply instanceof Refused || (isStorable && !entry)) levels.unstorable.add(lease.name, "rejected");
    else if (entry) levels.unstorable.forget(lease.name);
    const isFilled = reply === 1 || reply === "OK" || (entry && reply === 0 && (await this.fillLate(lease, entry)));
    if (isFilled && Buffer.isBuffer(entry?.[0])) this.request.witness?.record(entry[0]);
    if (isFilled && !lease.sibling) return 1;
    const commands = releaseCommands(lease);
    // The old value is known to be outdated, and nothing will replace it.
    if (isReload(lease) && (!entry || reply instanceof Refused)) commands.push(["DEL", lease.name]);
    const released = levels.attempt(commands);
    // The process may exit after this call. But during an outage, the caller has waited long enough.
    if (!(reply instanceof Unavailable)) await released;
    return isFilled ? 1 : reply;
  }

  private async fillLate(lease: Lease, entry: Command): Promise<boolean> {
    const isExpired = now() >= this.endsAt;
    if (!lease.witness) {
      if (isExpired) this.levels.log.warnOnce("a load that outlasted its lease is not cached; raise `leaseMs`");
      return false;
    }
    // Then a write has voided the lease, perhaps one that keeps the bytes, such as a new time to live.
    if (isReload(lease) && !isExpired) return false;
    const [reply] = await this.levels.attempt([["HOARD.SET", lease.name, ...entry, "IFEQ", lease.witness]]);
    return reply === "OK";
  }

  private schedule(delayMs: number, step: () => Promise<void>): void {
    this.timer = startTimer(delayMs, () => {
      this.marking = step().then(() => {
        if (now() < this.endsAt + LATE_MS_MAX) this.schedule(RENEWAL_MS, () => this.renew());
      });
    });
  }

  private async stopMarking(): Promise<void> {
    await this.marking;
    this.timer?.close();
  }

  private async mark(): Promise<void> {
    const misses = this.leases.filter((lease) => !isReload(lease));
    const commands = misses.map((lease) => {
      lease.witness ??= createMarker(this.lifetime.tags);
      return this.markCommand(lease.name, lease.token, lease.witness);
    });
    await this.levels.attempt(commands);
  }

  /** Uses a new lease: a plain write would void the lease of another caller, who renews the marker instead. */
  private async renew(): Promise<void> {
    const misses = this.leases.filter((lease) => !isReload(lease));
    const names = misses.map((lease) => lease.name);
    const lookups = await this.levels.acquire(names, { isUntraced: true });
    const commands: Command[] = [];
    for (const { name, witness } of misses) {
      const grant = lookups.get(name)?.grant;
      if (!grant) continue;
      if (witness && grant.current?.equals(witness)) commands.push(this.markCommand(name, grant.token, witness));
      // Also after a fill: a token that a tag has voided still blocks others.
      commands.push(["HOARD.RELEASE", name, grant.token]);
    }
    await this.levels.attempt(commands);
  }

  private markCommand(name: string, token: string, marker: Buffer): Command {
    const options = this.lifetime.options(this.levels.settings.leaseMs + MARKER_EXTRA_MS, this.endsAt - now());
    return ["HOARD.FILL", name, token, marker, ...options];
  }
}

function isReload({ current }: Lease): boolean {
  return current !== undefined && !isMarker(current);
}

function fillCommand({ name, token, current, sibling }: Lease, entry: Command): Command {
  return sibling ? ["HOARD.SET", name, ...entry, "IFEQ", current!] : ["HOARD.FILL", name, token, ...entry];
}

function releaseCommands({ name, token, current, sibling, witness }: Lease): Command[] {
  const commands: Command[] = [["HOARD.RELEASE", sibling ?? name, token]];
  // Removes a marker that this load has created. A conditional delete would need another permission.
  if (witness && witness !== current) commands.push(["HOARD.SET", name, witness, "PX", 1, "IFEQ", witness]);
  return commands;
}
