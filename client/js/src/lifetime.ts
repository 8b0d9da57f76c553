/** The deadlines and tags of entries that will be stored. */
import type { Command } from "./connection/resp.js";
import { encodeTag } from "./keys.js";
import { detached } from "./runtime.js";
import { type Settings, checkNumber } from "./settings.js";
import { encode, stamped } from "./values/format.js";

/** A limit of the server. */
const TAGS_COUNT_MAX = 32;
/** About 3,000 years. Longer times mean "never": the server would refuse some. */
const DURATION_MS_MAX = 1e14;
/** A refreshed value lives for this many periods, unless its call sets a shorter time. */
const PERIODS_MIN = 2;
const NULL = encode(null, new Map());

export interface SetOptions {
  /** Replaces the setting of the cache. */
  ttlMs?: number;
  /** Replaces the setting of the cache. */
  softTtlMs?: number;
  /** At most 32. All caches of a database share their tags. */
  tags?: readonly string[];
}

/** An encoded value, or `null` if the source has none. */
export type Stored = Buffer | null;

export class Lifetime {
  tags: readonly string[];
  private readonly ttlMs: number;
  private readonly softTtlMs: number;

  constructor(
    private readonly settings: Settings,
    { ttlMs, softTtlMs = settings.softTtlMs, tags = [] }: SetOptions,
    /** The period of a refresh. It replaces the soft deadline, and has no jitter. */
    readonly periodMs?: number,
  ) {
    if (!Array.isArray(tags)) throw new TypeError("tags must be an array of strings");
    if (tags.length > TAGS_COUNT_MAX) throw new RangeError(`a value has at most ${TAGS_COUNT_MAX} tags`);
    this.tags = [...(tags as unknown[])].map(encodeTag);
    this.ttlMs = checkNumber(
      "ttlMs",
      ttlMs === undefined ? Math.max(settings.ttlMs, PERIODS_MIN * (periodMs ?? 0)) : ttlMs,
    );
    this.softTtlMs = checkNumber("softTtlMs", softTtlMs);
  }

  /** Adds a tag of the library, which counts towards the limit. */
  addTag(tag: string): void {
    if (this.tags.length === TAGS_COUNT_MAX) throw new RangeError(`this call has at most ${TAGS_COUNT_MAX - 1} tags`);
    this.tags = [...this.tags, encodeTag(tag)];
  }

  /** Returns the value and the options for `HOARD.SET` and `HOARD.FILL`, or nothing if the time to live is 0. */
  entryOf(stored: Stored): Command | undefined {
    const isFound = stored && !(this.settings.nullIsNotFound && stored.equals(NULL));
    const ttlMs = isFound ? this.ttlMs : Math.min(this.ttlMs, this.settings.notFoundTtlMs);
    if (ttlMs === 0) return undefined;
    // One factor for both deadlines keeps their ratio. Next.js aborts a prerender that uses random numbers.
    const factor = 1 - this.settings.jitter * detached(Math.random);
    const { periodMs } = this;
    const hardMs = Math.max(ttlMs * factor, Math.min(ttlMs, PERIODS_MIN * (periodMs ?? 0)));
    // It has no stale state, so it expires when the refresh is due.
    if (!stored) return ["", "NEGATIVE", ...this.options(Math.min(hardMs, periodMs ?? Infinity), Infinity)];
    const softMs = periodMs ?? this.softTtlMs * factor;
    if (softMs >= hardMs) return [stored, ...this.options(hardMs, Infinity)];
    return [stamped(stored, this.tags), ...this.options(hardMs, softMs)];
  }

  /** Returns the options for an entry with these times, and the tags. */
  options(ttlMs: number, softTtlMs: number): Command {
    const tags = this.tags.length > 0 ? ["TAGS", this.tags.length, ...this.tags] : [];
    return [...duration("PX", ttlMs), ...duration("SOFT", softTtlMs), ...tags];
  }
}

function duration(option: string, timeMs: number): Command {
  return timeMs > DURATION_MS_MAX ? [] : [option, Math.max(1, Math.ceil(timeMs))];
}
