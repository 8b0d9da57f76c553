/** The `cacheHandler` of Next.js: pages, route handlers, and the data of `fetch` and `unstable_cache`. */
import { detached } from "../runtime.js";
import { Build, type HandlerContext, stampBuild } from "./build.js";
import { BuiltPage } from "./built-page.js";
import { localTime } from "./clock.js";
import type { Entries, Entry } from "./entries.js";
import { type Durations, type Traced, invalidate, isBuilding, withEntries } from "./environment.js";
import { type Content, type Hit, type Value, storable, tagsOf } from "./values.js";

/** Next.js renders the page before it answers. */
const EXPIRED: Hit = { value: null, lastModified: -1 };

interface GetContext {
  kind: string;
  revalidate?: number | false;
  tags?: string[];
  softTags?: string[];
}

interface SetContext extends Pick<Content, "cacheControl"> {
  tags?: string[];
}

type Origin = Pick<Entry<Content>, "position" | "beganUs">;

/** Next.js creates objects of this class for each request. */
export class Handler {
  /** As in the default handler. The handler for `"use cache"` reads it. */
  readonly serverDistDir: string;
  readonly #context: HandlerContext;
  /** The render begins after the first `get`. */
  #start?: { localMs: number; serverUs: number };
  readonly #createdMs = localTime();
  readonly #dataKeys = new Set<string>();
  readonly #builtPages = new Map<string, BuiltPage>();
  /** After a failed render, Next.js stores the old page again. That must not undo an invalidation. */
  readonly #returned = new WeakMap<object, Origin>();

  constructor(context: HandlerContext) {
    this.#context = context;
    this.serverDistDir = context.serverDistDir;
    if (isBuilding()) stampBuild(context.serverDistDir);
  }

  async get(key: string, context: GetContext): Promise<Hit | null> {
    const hit = await withEntries(async (entries, traced) => {
      const hit = await (context.kind === "FETCH"
        ? this.#getData(entries, traced, key, context)
        : this.#getPage(entries, traced, key, context));
      entries.counters[hit ? "clusterHits" : "misses"]++;
      const localMs = localTime();
      this.#start ??= { localMs, serverUs: entries.journal.clock.toServer(localMs) };
      return hit;
    });
    if (context.kind !== "PAGES" || isBuilding() || !this.#build.isNotFound(key)) return hit ?? null;
    if (hit?.value) this.#build.markPublished(key);
    return hit ?? detached(() => this.#substituteForNotFound(key));
  }

  async set(key: string, value: Value, context: SetContext): Promise<void> {
    if (value && !isBuilding()) this.#build.markPublished(key);
    await withEntries(async (entries, traced) => {
      const isData = value?.kind === "FETCH";
      const name = isData ? entries.nameOf("data", key) : this.#nameOfPage(entries, key);
      const { cacheControl } = context;
      const tags = tagsOf(value, context.tags);
      const modifiedUs = entries.journal.clock.toServer(localTime());
      const entry = {
        content: { value: storable(value), cacheControl },
        tags,
        modifiedUs,
        ...this.#originOf(entries, key, value, tags),
      };
      const isOnDemand = Boolean(this.#context._requestHeaders?.["x-prerender-revalidate"]);
      const isPage = !isData && value?.kind !== "IMAGE";
      const isRendered = isPage && !(value && this.#returned.has(value));
      const version = { digest: isPage ? this.#build.digest : "", replacesAll: isRendered && isOnDemand };
      const write = async () => {
        if (isRendered) await this.#builtPages.get(key)?.replace(value, { isOnDemand });
        return entries.write(name, entry, cacheControl?.expire, version);
      };
      const isStored = await entries.announce(name, traced("EVAL", [name], write));
      // `res.revalidate` invalidates only by this write.
      if (!isStored && isOnDemand) await entries.journal.invalidate([name], 0);
    });
  }

  revalidateTag(tags: string | string[], durations?: Durations): Promise<void> {
    return invalidate([tags].flat(), durations);
  }

  resetRequestCache(): void {
    // Each `get` asks the cluster.
  }

  get #build(): Build {
    return Build.of(this.serverDistDir);
  }

  /**
   * After a miss, Next.js would store the 404 of the build, although the page may have been published since. So the page
   * renders. A request waits for that only after a known publication: the source may have existed only for the build.
   */
  #substituteForNotFound(key: string): Hit {
    if (this.#build.isPublished(key) || this.#builtPages.get(key)?.isReplaced()) return EXPIRED;
    return { value: null, cacheControl: { revalidate: 1 }, lastModified: olderThan(1) };
  }

  /** Data survives a deployment, as in the default cache of Next.js. */
  async #getData(entries: Entries, traced: Traced, key: string, context: GetContext): Promise<Hit | undefined> {
    this.#dataKeys.add(key);
    const name = entries.nameOf("data", key);
    const tags = [name, ...(context.tags ?? []), ...(context.softTags ?? [])];
    const found = await traced("HMGET", [name], () => entries.read<Content>(name, tags));
    if (!found) return undefined;
    const { value } = found.content;
    const lastModified = entries.journal.clock.toLocal(found.modifiedUs);
    if (!found.isStale) return { value, lastModified };
    return { value, lastModified: olderThan(context.revalidate || value?.revalidate || 0) };
  }

  async #getPage(entries: Entries, traced: Traced, key: string, context: GetContext): Promise<Hit | undefined> {
    const name = this.#nameOfPage(entries, key);
    const built = context.kind === "IMAGE" ? undefined : new BuiltPage(entries, this.#context, key, context);
    if (built) this.#builtPages.set(key, built);
    const version = built && { digest: this.#build.digest, onMiss: (renderedUs: number) => built.find(renderedUs) };
    const found = await traced("HMGET", [name], () => entries.readOrLease<Content>(name, [name], version));
    if (!found) {
      built?.watchRender();
      return undefined;
    }
    const { value, cacheControl } = found.content;
    if (value) this.#returned.set(value, { position: found.position, beganUs: found.beganUs });
    if (found.isStale) return { value, cacheControl: { ...cacheControl, revalidate: 1 }, lastModified: olderThan(1) };
    return { value, cacheControl, lastModified: entries.journal.clock.toLocal(found.modifiedUs) };
  }

  #nameOfPage(entries: Entries, key: string): string {
    return entries.nameOf("page", this.#build.id, key);
  }

  #originOf(entries: Entries, key: string, value: Value, tags: string[]): Origin {
    const returned = value && this.#returned.get(value);
    if (returned) return returned;
    const { clock, mirror } = entries.journal;
    // Images have no tags, and their handler lives as long as the process.
    if (value?.kind === "IMAGE") return { position: mirror.position, beganUs: clock.toServer(localTime()) };
    // Data that Next.js has not looked up may have been fetched before the first `get`.
    const start = value?.kind !== "FETCH" || this.#dataKeys.has(key) ? this.#start : undefined;
    return {
      position: entries.positionOf(tags, start?.localMs ?? this.#createdMs),
      beganUs: start?.serverUs ?? clock.toServer(this.#createdMs),
    };
  }
}

/** Next.js serves an entry that is older than its `revalidate`, and renders it again in the background. */
function olderThan(seconds: number): number {
  return localTime() - seconds * 1000 - 1;
}
