/**
 * Finds the earliest time at which the data of a render may have been read.
 *
 * Next.js lets a render join a running `"use cache"` fill of another request, without telling a handler. The render
 * then gets all tags of that fill. So an entry inherits the start of each overlapping fill whose tags it contains.
 * That is followed through two steps only: under steady load, an unlimited chain would never pass an invalidation.
 */

/** A render is not cached if this many fills have ended since it began. */
const ENDED_COUNT_MAX = 10_000;

export interface Fill {
  tags: readonly string[];
  ownStartMs: number;
  /** After one step. */
  inheritedStartMs: number;
  endMs: number;
}

export class Fills {
  private readonly running = new Set<Fill>();
  /** In the order of their ends. */
  private readonly ended: Fill[] = [];
  private forgottenUntilMs = -Infinity;

  /** Records a fill whose result is being stored. Renders can join it until `end`. */
  add(tags: readonly string[], ownStartMs: number): Fill {
    const fill = { tags, ownStartMs, inheritedStartMs: this.earliest(tags, ownStartMs, "ownStartMs"), endMs: Infinity };
    this.running.add(fill);
    return fill;
  }

  end(fill: Fill, endMs: number): void {
    fill.endMs = endMs;
    this.running.delete(fill);
    this.ended.push(fill);
    if (this.ended.length > ENDED_COUNT_MAX) this.forgottenUntilMs = this.ended.shift()!.endMs;
  }

  startOf(tags: readonly string[], ownStartMs: number): number {
    return this.earliest(tags, ownStartMs, "inheritedStartMs");
  }

  private earliest(tags: readonly string[], startMs: number, field: "ownStartMs" | "inheritedStartMs"): number {
    if (startMs <= this.forgottenUntilMs) return -Infinity;
    const own = new Set(tags);
    const firstOverlapping = this.ended.findLastIndex((fill) => fill.endMs < startMs) + 1;
    return [...this.running, ...this.ended.slice(firstOverlapping)]
      .filter((fill) => fill.tags.every((tag) => own.has(tag)))
      .reduce((earliestMs, fill) => Math.min(earliestMs, fill[field]), startMs);
  }
}
