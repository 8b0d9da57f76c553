/** The near cache of one cache: decoded values, limited by their estimated memory. */
import { NameMap } from "../name-map.js";
import { now } from "../runtime.js";
import { type Template, memoryOf } from "../values/template.js";
import type { Proof, Tracking } from "./tracking.js";

/** Memory of an entry without its name and value: the object, its numbers, and its place in the map. */
const ENTRY_BYTES = 240;
const PROBES_PER_BOUND = 4;
/** Each key that is served is reported to the cluster at most once in this time. */
const REPORT_MS = 1000;
/** Eviction frees this share at once, because each iteration of a `Map` first skips its deleted entries. */
const EVICTED_SHARE = 1 / 64;

interface Entry {
  template: Template;
  isStale: boolean;
  proof: Proof;
  expiresAt: number;
  bytes: number;
  reportAt: number;
  isUsed: boolean;
}

export class NearCache {
  bytes = 0;
  evictionsCount = 0;
  private readonly entries = new NameMap<Entry>();

  constructor(
    private readonly tracking: Tracking,
    private readonly bytesMax: number,
    private readonly maxStalenessMs: number,
    readonly prefix: string,
  ) {
    tracking.subscribe(this);
  }

  get count(): number {
    return this.entries.size;
  }

  /** Returns the entry only if it is proven to be within the bound. */
  get(name: string): { template: Template } | undefined {
    const entry = this.entries.get(name);
    if (!entry) return undefined;
    const time = now();
    if (time >= entry.proof.provenAt + this.maxStalenessMs || time >= entry.expiresAt) return undefined;
    entry.isUsed = true;
    if (time >= entry.reportAt && this.tracking.reportUse(name, entry.proof)) entry.reportAt = time + REPORT_MS;
    this.probeIfDue(time);
    return entry;
  }

  /** Returns the templates of hits, except those after their soft deadline. */
  freshOf(names: readonly string[]): NameMap<Template> {
    const fresh = names.filter((name) => this.entries.get(name)?.isStale === false);
    return new NameMap(fresh.map((name) => [name, this.entries.get(name)!.template]));
  }

  probeIfDue(time: number): void {
    this.tracking.probeUnlessSince(time - this.maxStalenessMs / PROBES_PER_BOUND);
  }

  /** Must be called while the reply is processed, before any later push. */
  put(name: string, template: Template, expiresAt: number, { isStale = false } = {}): void {
    this.remove(name);
    const proof = this.tracking.proofOf(name);
    const bytes = ENTRY_BYTES + name.length + memoryOf(template);
    if (!proof || bytes > this.bytesMax) return;
    if (this.bytes + bytes > this.bytesMax) this.evictTo(this.bytesMax * (1 - EVICTED_SHARE) - bytes);
    this.entries.set(name, { template, isStale, proof, expiresAt, bytes, reportAt: 0, isUsed: false });
    this.bytes += bytes;
  }

  remove(name: string): void {
    this.bytes -= this.entries.get(name)?.bytes ?? 0;
    this.entries.delete(name);
  }

  clear(): void {
    this.entries.clear();
    this.bytes = 0;
  }

  /** Second-chance eviction, so that a hit does not have to reorder the map. */
  private evictTo(bytes: number): void {
    for (const [name, entry] of this.entries) {
      if (this.bytes <= bytes) return;
      this.entries.delete(name);
      if (entry.isUsed) {
        entry.isUsed = false;
        this.entries.set(name, entry);
      } else {
        this.bytes -= entry.bytes;
        this.evictionsCount++;
      }
    }
  }
}
