/**
 * The invalidations of one application, which all its instances share.
 *
 * Tags of the server cannot express those of Next.js: an entry can have hundreds, some are known only to its reader,
 * and an invalidation may only make it stale. So the journal is a sorted set of `expire:tag`, with increasing scores.
 * Its first member is a random *epoch*, whose score is the *floor*. If the set is evicted, the next one has another
 * epoch, so no invalidated entry returns.
 */
import { randomUUID } from "node:crypto";
import type { Client, SendOptions } from "../connection/client.js";
import { type Command, type Reply, textOf } from "../connection/resp.js";
import { CacheError, NotDone, Refused, WrongServer } from "../errors.js";
import type { Log } from "../log.js";
import { now, sleep } from "../runtime.js";
import type { Settings } from "../settings.js";
import { ServerClock, localTime } from "./clock.js";
import { type JournalRecord, Mirror, type Position, type Validity } from "./mirror.js";
import { APPEND_TO_JOURNAL, READ_JOURNAL } from "./scripts.js";

const RECORDS_COUNT_MAX = 100_000;
/** Trimming leaves this many. */
const TRIMMED_COUNT = RECORDS_COUNT_MAX * 0.99;
/** Records per script, so that it delays other clients only briefly. */
const PAGE_RECORDS_MAX = 1000;
const RETRY_MS = 250;

export class Journal {
  readonly mirror = new Mirror();
  readonly clock = new ServerClock();
  private readonly key: string;
  /** The shortest duration of each tag that waits to be appended. */
  private queued = new Map<string, number>();
  /** The same for those in flight. */
  private sent = new Map<string, number>();
  /** True if records were dropped. Deleting the journal then invalidates all entries. */
  private mustDelete = false;
  private lastAppend: Promise<unknown> = Promise.resolve();
  private paging?: Promise<boolean>;
  private isRecovering = false;

  constructor(
    private readonly settings: Settings,
    private readonly client: Client,
    private readonly log: Log,
  ) {
    this.key = `${settings.prefix}journal`;
  }

  /** False from a failure until all invalidations of this process are confirmed. No entry may be used meanwhile. */
  get isAvailable(): boolean {
    return !this.isRecovering;
  }

  /** Returns true if the mirror now has all invalidations that were confirmed before this call. */
  async refresh(): Promise<boolean> {
    let isRead = await this.readPage();
    while (isRead && !this.mirror.isComplete) {
      isRead = await (this.paging ??= this.readPage().finally(() => (this.paging = undefined)));
    }
    if (!isRead) void this.recover();
    return isRead;
  }

  /**
   * Returns the position for the pages of a build, unless records since then may have been trimmed. The floor of a
   * journal that was never trimmed is its creation. Whether another journal was lost before that is unknown.
   */
  positionOfBuild(beganUs: number): Position | undefined {
    const { floor, position, recordsCount } = this.mirror;
    if (beganUs < floor && recordsCount >= TRIMMED_COUNT) return undefined;
    return { epoch: position.epoch, score: Math.max(floor, Math.min(beganUs, position.score)) };
  }

  /** Returns true if the last read has shown all invalidations after this time: none was trimmed or lost. */
  isCompleteSince(serverUs: number): boolean {
    return this.isAvailable && this.mirror.isComplete && this.mirror.floor <= serverUs;
  }

  validityOf(position: Position, tags: readonly string[]): Validity {
    return this.isRecovering || !this.mirror.isComplete ? "expired" : this.knownValidityOf(position, tags);
  }

  /** Considers the records that were read so far, and the invalidations of this process that are not confirmed yet. */
  knownValidityOf(position: Position, tags: readonly string[]): Validity {
    const validity = this.mirror.validityOf(position, tags, this.clock.toServer(localTime()));
    const durations = tags
      .flatMap((tag) => [this.queued.get(tag), this.sent.get(tag)])
      .filter((it) => it !== undefined);
    if (validity === "expired" || durations.includes(0) || this.mustDelete) return "expired";
    return durations.length > 0 ? "stale" : validity;
  }

  /** Waits for one attempt, except during an outage. The invalidation is retried until it is confirmed. */
  async invalidate(tags: readonly string[], expireSeconds: number): Promise<void> {
    for (const tag of tags) this.enqueue(tag, expireSeconds);
    // Next.js calls all handlers at once. The first append serves them all, and the others find an empty queue.
    await (this.lastAppend = this.lastAppend.then(async () => {
      if (this.isAvailable && !(await this.append())) void this.recover();
    }));
  }

  private enqueue(tag: string, expireSeconds: number): void {
    if (this.queued.size >= this.settings.pendingInvalidationsMax) this.mustDelete = true;
    else this.queued.set(tag, Math.min(expireSeconds, this.queued.get(tag) ?? Infinity));
  }

  /** Returns false if the queue must be sent again. Only one append runs at a time. */
  private async append(): Promise<boolean> {
    const { mustDelete } = this;
    this.sent = this.queued;
    this.queued = new Map();
    this.mustDelete = false;
    const members = Array.from(this.sent, ([tag, seconds]) => Buffer.from(`${seconds}:${tag}`));
    let reply: Reply = null;
    while (!mustDelete && members.length > 0 && !(reply instanceof CacheError)) {
      const page = members.splice(0, PAGE_RECORDS_MAX);
      const command = ["EVAL", APPEND_TO_JOURNAL, 1, this.key, RECORDS_COUNT_MAX, ...page];
      reply = await this.send(command);
      // Built pages need the records even if there is no entry. A read creates the journal.
      if (reply === 0) reply = (await this.readPage()) ? await this.send(command) : new NotDone("there is no journal");
    }
    // A cluster without free memory refuses records, but still serves the old entries to other instances.
    if (mustDelete || reply instanceof Refused) reply = await this.send(["DEL", this.key]);
    if (reply instanceof CacheError) {
      this.mustDelete ||= mustDelete;
      for (const [tag, seconds] of this.sent) this.enqueue(tag, seconds);
    }
    this.sent.clear();
    return !(reply instanceof CacheError);
  }

  private async recover(): Promise<void> {
    if (this.isRecovering) return;
    this.isRecovering = true;
    await this.lastAppend;
    while (!((await this.append()) && (await this.refresh()))) await sleep(RETRY_MS);
    this.isRecovering = false;
    // Sends those that were queued during the last attempt.
    await this.invalidate([], 0);
  }

  private async readPage(): Promise<boolean> {
    const { epoch, score } = this.mirror.position;
    const command = ["EVAL", READ_JOURNAL, 1, this.key, randomUUID(), epoch, score, PAGE_RECORDS_MAX];
    return Array.isArray(await this.send(command, (_, reply, sentAt) => this.onPage(reply, sentAt)));
  }

  private onPage(reply: Reply, sentAt: number): void {
    if (!Array.isArray(reply)) return;
    const [time, epoch, floor, from, members] = reply as [number, Buffer, number, number, Buffer[]];
    const records = parseRecords(members);
    this.clock.observe(time, now() - sentAt);
    this.mirror.apply(
      { epoch: textOf(epoch), floor, from, records, isLast: records.length < PAGE_RECORDS_MAX },
      localTime(),
    );
  }

  private async send(command: Command, onReply?: SendOptions["onReply"]): Promise<Reply> {
    const [reply = null] = await this.client.send([command], {
      timeoutMs: this.settings.timeoutMs,
      ignoresBreaker: true,
      onReply,
    });
    if (reply instanceof WrongServer) this.log.warnOnce(`nothing is cached: ${reply.message}`);
    return reply;
  }
}

function parseRecords(membersAndScores: Buffer[]): JournalRecord[] {
  const records = [];
  for (let index = 0; index < membersAndScores.length; index += 2) {
    const member = membersAndScores[index]!;
    const colon = member.indexOf(":");
    records.push({
      tag: member.toString("utf8", colon + 1),
      expireSeconds: Number(member.toString("utf8", 0, colon)),
      score: Number(textOf(membersAndScores[index + 1])),
    });
  }
  return records;
}
