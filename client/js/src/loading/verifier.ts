/**
 * The option `verify`: compares sampled hits with their source, in the background.
 *
 * An invalidation follows its change, so a difference counts only if the entry outlives a delay. The source may also
 * have changed back, and been cached again. The time of expiry tells such entries apart; without one, a second load does.
 */
import { hash } from "node:crypto";
import type { Levels } from "../levels.js";
import { typeOf } from "../log.js";
import { NameMap } from "../name-map.js";
import type { RunningWork } from "../running-work.js";
import { detached, now, sleep, startTimer } from "../runtime.js";
import { canonicalText } from "../values/canonical.js";
import { pack } from "../values/pack.js";
import type { Template } from "../values/template.js";
import { unpack } from "../values/unpack.js";
import { Semaphore } from "./semaphore.js";
import type { LoadRequest, Source } from "./source.js";

/** Differences that wait for their delay. Further ones are ignored. */
const SUSPECTS_COUNT_MAX = 1024;
/** For rounding, and the drift of the node's clock. */
const EXPIRY_TOLERANCE_MS = 5;

interface Entry {
  digest: string;
  /** The bounds of its expiry: the node has read it between the request and the reply. */
  expiresAtMin: number;
  expiresAtMax: number;
}

type Request = Pick<LoadRequest, "loader" | "functionName">;

export class Verifier {
  private readonly permits: Semaphore;
  private readonly suspects = new NameMap<Entry>();
  /** Messages often quote a key, and each would be a new warning. */
  private readonly warn = (error: unknown) => this.levels.log.warnOnce(`a verification failed: ${typeOf(error)}`);

  constructor(
    private readonly levels: Levels,
    private readonly source: Source,
    private readonly running: RunningWork,
  ) {
    this.permits = new Semaphore(levels.settings.verifyConcurrency, levels.settings.hungMs);
  }

  /** Verifies the fresh hits of a call, or none of them. The loader starts at once, before its inputs can change. */
  sample(hits: NameMap<Template>, request: Request): void {
    // Next.js aborts a prerender that uses random numbers.
    if (hits.size === 0 || detached(Math.random) >= this.levels.settings.verify) return;
    this.start(() => this.verify(hits, request));
  }

  /** Drops the differences that wait for their delay. */
  stop(): void {
    this.suspects.clear();
  }

  /** Skips the work if there is no permit. */
  private start(work: () => Promise<void>): void {
    const release = this.permits.tryAcquire();
    if (release) this.running.add(work().catch(this.warn).finally(release));
  }

  private async verify(hits: NameMap<Template>, request: Request): Promise<void> {
    const names = [...hits.keys()];
    const [entries, loaded] = await Promise.all([this.peek(names), this.load(names, request)]);
    this.levels.counters.verifications += loaded.size;
    const found = new NameMap<Entry>();
    for (const [name, digest] of loaded) {
      const entry = entries.get(name);
      // Another entry than the hit may be newer than the load.
      if (!entry || entry.digest === digest || entry.digest !== this.digestOf(hits.get(name))) continue;
      if (this.suspects.has(name) || this.suspects.size >= SUSPECTS_COUNT_MAX) continue;
      this.suspects.set(name, entry);
      found.set(name, entry);
    }
    if (found.size > 0) this.confirm(found, request).catch(this.warn);
  }

  private async confirm(found: NameMap<Entry>, request: Request): Promise<void> {
    await sleep(this.levels.settings.verifyDelayMs);
    const names = [...found.keys()].filter((name) => this.suspects.delete(name));
    const endless: string[] = [];
    for (const [name, entry] of await this.peek(names)) {
      if (!isSame(entry, found.get(name)!)) continue;
      if (entry.expiresAtMin === Infinity) endless.push(name);
      else this.report(request);
    }
    if (endless.length === 0) return;
    this.start(async () => {
      for (const [name, digest] of await this.load(endless, request))
        if (digest !== found.get(name)!.digest) this.report(request);
    });
  }

  private report({ functionName }: Request): void {
    const subject = functionName === undefined ? "a cached value" : `a cached result of ${functionName}`;
    this.levels.counters.mismatches++;
    this.levels.log.warnOnce(`${subject} differs from its source: an invalidation is missing, or has the wrong key`);
  }

  /** Returns the digests of the values as they would come back from the cache. */
  private async load(names: string[], { loader }: Request): Promise<NameMap<string>> {
    const { types, hungMs } = this.levels.settings;
    const controller = new AbortController();
    const timer = startTimer(hungMs, () => controller.abort());
    const values = await this.source
      .run(names, {}, () => loader(names, controller.signal))
      .finally(() => timer.close());
    const loaded = names.filter((name) => values.has(name));
    return new NameMap(loaded.map((name) => [name, this.digestOf(unpack(pack(values.get(name), types), types))]));
  }

  private async peek(names: string[]): Promise<NameMap<Entry>> {
    const sentAt = now();
    const entries = new NameMap<Entry>();
    for (const [name, lookup] of await this.levels.peek(names)) {
      if (lookup.kind !== "hit") continue;
      const { template, livesMs } = lookup;
      const expiresAtMax = now() + livesMs + EXPIRY_TOLERANCE_MS;
      entries.set(name, { digest: this.digestOf(template), expiresAtMin: sentAt + livesMs, expiresAtMax });
    }
    return entries;
  }

  private digestOf(template: Template): string {
    return hash("sha256", canonicalText(template, this.levels.settings.types));
  }
}

function isSame(one: Entry, other: Entry): boolean {
  return (
    one.digest === other.digest && one.expiresAtMin <= other.expiresAtMax && other.expiresAtMin <= one.expiresAtMax
  );
}
