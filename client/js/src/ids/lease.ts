/**
 * Takes, renews and releases a worker id. `client/src/ids.rs` explains the protocol, which all languages share.
 *
 * One step serves the first claim, the wait for its start, and each renewal: it raises the end of the range in the key
 * by compare-and-set. After an error, the next step finds the outcome in the key, because each claim has its own holder.
 */
import { randomBytes, randomInt } from "node:crypto";
import type { Transport } from "../connection/link.js";
import { type Command, type Reply, textOf, throwErrors } from "../connection/resp.js";
import { NotDone, Refused } from "../errors.js";
import { encodeText, slotOf } from "../keys.js";
import { now } from "../runtime.js";
import { IdError } from "./error.js";
import { TIME_COUNT, WORKER_IDS_COUNT } from "./layout.js";
import { Sequence } from "./sequence.js";

/** A key has the format, the holder, and the end of its range in milliseconds since 1970. */
const CLAIM_BYTES = 17;
const FORMAT = 1;
const NO_HOLDER = 0n;
/** Keys in one request. */
const KEYS_COUNT_MAX = 64;
/** The difference of wall clocks that is covered if keys were lost. */
const CLOCK_SKEW_MS_MAX = 1000;
/** The number of a recovery has the generation of the partition, and its first slot in five digits. */
const RECOVERY_SLOTS = 100_000;

/** Fake timers replace `Date` later. A frozen clock would have only 4096 ids. */
const wallClock = Date.now.bind(Date);

export interface Config {
  name: string;
  epochMs: number;
  preferred?: number;
  leaseMs: number;
  patienceMs: number;
  waitsForLostKeys: boolean;
}

interface Claim {
  workerId: number;
  holder: bigint;
  /** The last known value of the key. */
  stored?: Buffer;
  start: number;
  until: number;
  /** True once `start` is after all claims that a recovery may have lost. */
  isChecked?: boolean;
}

export class Lease {
  readonly sequence = new Sequence();
  /** After this time, no generator uses a claim that the cluster has lost. */
  readonly firstWaitMs: number;
  awaitsStart = false;
  private preferred?: number;
  private claim?: Claim;

  constructor(
    readonly config: Config,
    readonly transport: Transport,
  ) {
    this.preferred = config.preferred;
    this.firstWaitMs = config.waitsForLostKeys ? config.leaseMs + CLOCK_SKEW_MS_MAX : 0;
  }

  /** Returns the milliseconds since the epoch. */
  time(): number {
    const time = wallClock() - this.config.epochMs;
    if (time >= 0 && time < TIME_COUNT) return time;
    throw new IdError("NotInEpoch", "the clock is before the epoch of the ids, or more than 69 years after it");
  }

  /** Returns the milliseconds until the next step. */
  async step(): Promise<number> {
    const { leaseMs } = this.config;
    const claim = (this.claim ??= await this.find(this.sequence.stop()));
    const sentAt = now();
    if (!(await this.extend(claim))) {
      this.sequence.stop();
      // From a random place, so that generators which start together do not meet again.
      this.claim = this.preferred = undefined;
      return 0;
    }
    const lostUntil = claim.isChecked ? 0 : await this.endOfLostClaims(claim.workerId);
    claim.isChecked = true;
    if (lostUntil > claim.start) {
      claim.start = Math.max(lostUntil, this.sequence.stop());
      return 0;
    }
    const waitMs = claim.start - this.time();
    this.awaitsStart = waitMs > 0;
    if (this.awaitsStart) return Math.min(waitMs, leaseMs / 3);
    this.sequence.range = { ...claim, stopsAt: sentAt + (leaseMs * 7) / 8 };
    return sentAt + leaseMs / 3 - now();
  }

  /** Without it, the worker id is free when its range ends. */
  async release(): Promise<void> {
    const { claim } = this;
    const unusedFrom = this.sequence.stop();
    const stored = claim && (await this.ownValue(claim));
    if (stored) await this.swap([claim.workerId], stored, this.encode(NO_HOLDER, Math.max(unusedFrom, claim.start)));
  }

  /** Chooses a worker id that is free now, or else one that has no holder. */
  private async find(floor: number): Promise<Claim> {
    const { name, leaseMs, waitsForLostKeys } = this.config;
    const claim = (workerId: number, stored: Buffer | undefined, freeFrom: number): Claim => {
      const start = Math.max(freeFrom, floor, this.time());
      return { workerId, holder: randomBytes(8).readBigUInt64LE() | 1n, stored, start, until: this.rangeEnd(start) };
    };
    const first = this.preferred ?? randomInt(WORKER_IDS_COUNT);
    const unknown: number[] = [];
    let freeSoon: Claim | undefined;
    for (let offset = first; offset < first + WORKER_IDS_COUNT; offset += KEYS_COUNT_MAX) {
      const chunk = Array.from({ length: KEYS_COUNT_MAX }, (_, index) => (offset + index) % WORKER_IDS_COUNT);
      for (const [index, stored] of (await this.read(chunk)).entries()) {
        const workerId = chunk[index]!;
        if (!stored) {
          unknown.push(workerId);
          continue;
        }
        const { holder, until } = this.decode(stored);
        const leftMs = until - this.time();
        if (leftMs <= (holder === NO_HOLDER ? CLOCK_SKEW_MS_MAX : 0)) return claim(workerId, stored, until);
        if (holder === NO_HOLDER && leftMs <= leaseMs + CLOCK_SKEW_MS_MAX) freeSoon ??= claim(workerId, stored, until);
      }
    }
    const [unused] = unknown;
    if (unused !== undefined && !waitsForLostKeys) return claim(unused, undefined, 0);
    if (freeSoon) return freeSoon;
    if (unused === undefined) {
      throw new IdError("AllTaken", `all worker ids of ${name} are in use; create one generator for each process`);
    }
    // One wait counts for all worker ids without a key.
    const freeFrom = this.time() + this.firstWaitMs;
    const marker = this.encode(NO_HOLDER, freeFrom);
    while (unknown.length > 0) await this.swap(unknown.splice(0, KEYS_COUNT_MAX), undefined, marker);
    return claim(unused, marker, freeFrom);
  }

  /** Returns false if the key is lost, or has another holder. */
  private async extend(claim: Claim): Promise<boolean> {
    const until = Math.max(this.rangeEnd(Math.max(this.time(), claim.start)), claim.until);
    const stored = this.encode(claim.holder, until);
    if (await this.swap([claim.workerId], claim.stored, stored)) {
      // After a late renewal: another generator may have taken over, and a recovery may have lost its claim.
      claim.isChecked &&= this.time() + CLOCK_SKEW_MS_MAX < claim.until;
      Object.assign(claim, { stored, until });
      return true;
    }
    claim.stored = await this.ownValue(claim);
    if (claim.stored) throw new NotDone("an earlier renewal was applied instead");
    return false;
  }

  /** Called after the own claim, so that it includes each recovery before that. */
  private async endOfLostClaims(workerId: number): Promise<number> {
    if (!this.config.waitsForLostKeys) return 0;
    const slot = slotOf(this.key(workerId));
    const partitions = (await this.send([["HOARD.PROBE"]]))[0] as [first: number, last: number, generation: number][];
    const partition = partitions.find(([first, last]) => first <= slot && slot <= last);
    if (!partition) throw new NotDone("the partition of the worker id has no leader");
    const [firstSlot, , generation] = partition;
    if (generation <= 1) return 0;
    const name = `recovery:${generation * RECOVERY_SLOTS + firstSlot}`;
    const [stored] = await this.read([name]);
    if (stored) return this.decode(stored).until;
    const end = this.time() + this.firstWaitMs;
    await this.swap([name], undefined, this.encode(NO_HOLDER, end));
    return end;
  }

  private async ownValue({ workerId, holder }: Claim): Promise<Buffer | undefined> {
    const [stored] = await this.read([workerId]);
    return stored && this.decode(stored).holder === holder ? stored : undefined;
  }

  /** The any-key port may answer `GET` from its near cache. */
  private async read(names: (number | string)[]): Promise<(Buffer | undefined)[]> {
    const replies = (await this.send(names.map((it) => ["HOARD.GET", this.key(it)]))) as [Reply, Buffer][];
    return replies.map(([kind, value]) => (["value", "stale"].includes(textOf(kind)) ? value : undefined));
  }

  private async swap(names: (number | string)[], expected: Buffer | undefined, value: Buffer): Promise<boolean> {
    const condition = expected ? ["IFEQ", expected] : ["NX"];
    return (await this.send(names.map((it) => ["HOARD.SET", this.key(it), value, ...condition]))).every(Boolean);
  }

  private async send(commands: Command[]): Promise<Reply[]> {
    return throwErrors(await this.transport.exchange({ commands, deadline: now() + this.config.patienceMs }));
  }

  private rangeEnd(start: number): number {
    return Math.min(start + this.config.leaseMs, TIME_COUNT);
  }

  private key(name: number | string): string {
    return encodeText(`ids:${this.config.name}:${name}`);
  }

  private encode(holder: bigint, until: number): Buffer {
    const stored = Buffer.alloc(CLAIM_BYTES, FORMAT);
    stored.writeBigUInt64LE(holder, 1);
    stored.writeBigUInt64LE(BigInt(this.config.epochMs + until), 9);
    return stored;
  }

  private decode(stored: Buffer): { holder: bigint; until: number } {
    if (stored.length !== CLAIM_BYTES || stored[0] !== FORMAT) {
      throw new Refused(`a key of the ids ${this.config.name} has a foreign value; choose another name`);
    }
    return { holder: stored.readBigUInt64LE(1), until: Number(stored.readBigUInt64LE(9)) - this.config.epochMs };
  }
}
