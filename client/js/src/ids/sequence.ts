/** The sequence of ids within a leased range. Times are milliseconds since the epoch. */
import { now } from "../runtime.js";
import { IdError } from "./error.js";
import { SEQUENCE_COUNT, composeId } from "./layout.js";

/** A shorter step back of the clock is waited for. */
const CLOCK_BACK_MS_MAX = 10;

/** The ids of one worker id with times in `[start, until)`. */
interface Range {
  workerId: number;
  start: number;
  until: number;
  /** By the monotonic clock, which also limits a generator whose wall clock is wrong. */
  stopsAt: number;
}

export class Sequence {
  /** Another worker id must not start before the result of `stop`. */
  range?: Range;
  private lastTime = -1;
  private issuedCount = 0;

  /** Returns nothing if the caller must wait. */
  next(time: number): bigint | undefined {
    const behindMs = this.lastTime - time;
    if (behindMs > CLOCK_BACK_MS_MAX) throw new IdError("ClockBack", `the clock is ${behindMs} ms behind the last id`);
    if (!this.range || time < this.range.start || this.hasEnded(time) || behindMs > 0) return undefined;
    if (behindMs < 0) this.issuedCount = 0;
    this.lastTime = time;
    return this.issuedCount < SEQUENCE_COUNT ? composeId(time, this.range.workerId, this.issuedCount++) : undefined;
  }

  hasEnded(time: number): boolean {
    return !this.range || time >= this.range.until || now() >= this.range.stopsAt;
  }

  /** Withdraws the range. Returns the time after all issued ids. */
  stop(): number {
    this.range = undefined;
    return this.lastTime + 1;
  }
}
