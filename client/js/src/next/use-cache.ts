/** The handler for `"use cache"`, in the option `cacheHandlers` of Next.js. */
import { buffer } from "node:stream/consumers";
import { startTimer } from "../runtime.js";
import { Build } from "./build.js";
import { localTime } from "./clock.js";
import type { Entries } from "./entries.js";
import { type Durations, type Traced, invalidate, withEntries } from "./environment.js";

/** In seconds. */
interface CacheLife {
  stale: number;
  revalidate: number;
  expire: number;
}

interface CacheEntry extends CacheLife {
  value: ReadableStream<Uint8Array>;
  tags: string[];
  /** The local time at which the function was called. */
  timestamp: number;
}

interface Content extends CacheLife {
  bytes: Buffer;
}

export const useCacheHandler = {
  get(key: string, softTags: string[] = []): Promise<CacheEntry | undefined> {
    return withEntries(async (entries, traced) => {
      const name = nameOf(entries, key);
      const found = await traced("HMGET", [name], () => entries.read<Content>(name, softTags));
      entries.counters[found ? "clusterHits" : "misses"]++;
      if (!found) return undefined;
      const { bytes, ...life } = found.content;
      return {
        ...life,
        revalidate: found.isStale ? -1 : life.revalidate,
        value: streamOf(bytes),
        tags: found.tags,
        timestamp: entries.journal.clock.toLocal(found.modifiedUs),
      };
    });
  },

  async set(key: string, pendingEntry: Promise<CacheEntry>): Promise<void> {
    // Next.js reports the errors of a render.
    const rendered = pendingEntry.catch(() => undefined);
    await withEntries((entries, traced) => {
      const name = nameOf(entries, key);
      const written = rendered.then((entry) => entry && write(entries, traced, name, entry));
      return entries.announce(name, written);
    });
  },

  updateTags(tags: string[], durations?: Durations): Promise<void> {
    return invalidate(tags, durations);
  },

  /** Each `get` refreshes the tags. */
  refreshTags: (): Promise<void> => Promise.resolve(),

  /** `Infinity` leaves the check of the soft tags to `get`. */
  getExpiration: (): Promise<number> => Promise.resolve(Infinity),
};

/**
 * Adds the digest of the build to a key that has its id. Other keys are meant to survive a deployment. Next.js gives
 * this handler no folder, but publishes the other handler at each request.
 */
function nameOf(entries: Entries, key: string): string {
  const { __incrementalCache } = globalThis as { __incrementalCache?: { cacheHandler?: { serverDistDir?: string } } };
  const folder = __incrementalCache?.cacheHandler?.serverDistDir;
  const build = folder ? Build.of(folder) : undefined;
  return entries.nameOf("use", build?.isNamedIn(key) ? key + build.digest : key);
}

async function write(entries: Entries, traced: Traced, name: string, entry: CacheEntry): Promise<void> {
  const { tags, timestamp, stale, revalidate, expire } = entry;
  const position = entries.positionOf(tags, timestamp);
  const fill = entries.fills.add(tags, timestamp);
  // The stream of a failed render ends with an error, after a part of the data.
  const bytes = await buffer(entry.value).catch(() => undefined);
  if (bytes) {
    const beganUs = entries.journal.clock.toServer(timestamp);
    const content: Content = { bytes, stale, revalidate, expire };
    const stored = { content, tags, position, beganUs, modifiedUs: beganUs };
    await traced("EVAL", [name], () => entries.write(name, stored, expire));
  }
  // Next.js lets renders join until it has seen the end of `set`, which takes further promises.
  startTimer(0, () => entries.fills.end(fill, localTime()));
}

function streamOf(bytes: Uint8Array): ReadableStream<Uint8Array> {
  return new ReadableStream({
    start(controller) {
      controller.enqueue(bytes);
      controller.close();
    },
  });
}
