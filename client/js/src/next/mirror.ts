/** This process's copy of the journal. It decides whether an entry is still valid. Time is an argument. */

/** A render is not cached if the mirror has advanced this often since it began. */
const HISTORY_COUNT_MAX = 10_000;

/** An entry reflects all invalidations of this epoch up to this score. */
export interface Position {
  epoch: string;
  score: number;
}

/** An invalidation. Earlier entries with the tag are stale, and expire after the given time. */
export interface JournalRecord {
  tag: string;
  expireSeconds: number;
  /** About its time at the server, in microseconds. */
  score: number;
}

export interface JournalPage {
  epoch: string;
  /** Records up to this score have been trimmed. */
  floor: number;
  /** The records follow this score. */
  from: number;
  records: JournalRecord[];
  isLast: boolean;
}

export type Validity = "fresh" | "stale" | "expired";

export class Mirror {
  position: Position = { epoch: "", score: 0 };
  /** False while further pages must be read. */
  isComplete = false;
  floor = 0;
  /** The different records that this process has read in this epoch, including those trimmed since. */
  recordsCount = 0;
  /** The last record for each duration: a later `"max"` must not undo an immediate expiry. */
  private readonly recordsByTag = new Map<string, JournalRecord[]>();
  private history: { sinceMs: number; position: Position }[] = [];

  /** Pages must be applied in wire order. They may overlap. */
  apply(page: JournalPage, localMs: number): void {
    const { epoch } = page;
    if (epoch !== this.position.epoch) this.reset(epoch);
    if (page.floor > this.floor) this.raiseFloor(page.floor);
    let score = Math.max(this.position.score, this.floor);
    // After a reset, a page that was requested earlier can leave a gap.
    const isContiguous = page.from <= score;
    for (const record of isContiguous ? page.records : []) {
      if (record.score <= score) continue;
      const earlier = this.recordsByTag.get(record.tag) ?? [];
      const others = earlier.filter((it) => it.expireSeconds !== record.expireSeconds);
      this.recordsByTag.set(record.tag, [record].concat(others));
      if (others.length === earlier.length) this.recordsCount++;
      score = record.score;
    }
    this.isComplete = isContiguous && page.isLast;
    if (score > this.position.score) this.advance({ epoch, score }, localMs);
  }

  /** Returns the position that the mirror had at this time, if it is known and of the current epoch. */
  positionAt(localMs: number): Position | undefined {
    return this.history.findLast((it) => it.sinceMs <= localMs)?.position;
  }

  validityOf(position: Position, tags: readonly string[], serverUs: number): Validity {
    if (position.epoch !== this.position.epoch || position.score < this.floor) return "expired";
    const later = tags.flatMap((tag) => this.recordsByTag.get(tag) ?? []).filter((it) => it.score > position.score);
    // A score can be ahead of the clock.
    if (later.some((it) => Math.max(0, serverUs - it.score) >= it.expireSeconds * 1e6)) return "expired";
    return later.length > 0 ? "stale" : "fresh";
  }

  private advance(position: Position, sinceMs: number): void {
    this.position = position;
    this.history.push({ sinceMs, position });
    if (this.history.length > HISTORY_COUNT_MAX) this.history.shift();
  }

  private reset(epoch: string): void {
    this.position = { epoch, score: 0 };
    this.floor = 0;
    this.recordsCount = 0;
    this.recordsByTag.clear();
    this.history = [];
  }

  private raiseFloor(floor: number): void {
    this.floor = floor;
    for (const [tag, records] of this.recordsByTag) {
      const kept = records.filter((it) => it.score > floor);
      if (kept.length === 0) this.recordsByTag.delete(tag);
      else if (kept.length < records.length) this.recordsByTag.set(tag, kept);
    }
  }
}
