/** The `cacheHandler` of Next.js: pages, route handlers, and the data of `fetch` and `unstable_cache`. */
import { localTime } from "./clock.js";
import type { Entries, Entry } from "./entries.js";
import { type Durations, buildOf, invalidate, withEntries } from "./environment.js";

/** The fields that the handler uses. `null` is a page that was not found. */
type Value = { kind: string; headers?: Record<string, unknown>; tags?: string[]; revalidate?: number } | null;

interface Content {
  value: Value;
  cacheControl?: { revalidate: number | false; expire?: number };
}

type Hit = Content & { lastModified: number };

interface HandlerContext {
  serverDistDir: string;
  _requestHeaders?: Record<string, unknown>;
}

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
  readonly #context: HandlerContext;
  /** The render begins after the first `get`. */
  #start?: { localMs: number; serverUs: number };
  readonly #createdMs = localTime();
  readonly #dataKeys = new Set<string>();
  /** After a failed render, Next.js stores the old page again. That must not undo an invalidation. */
  readonly #returned = new WeakMap<object, Origin>();

  constructor(context: HandlerContext) {
    this.#context = context;
  }

  async get(key: string, context: GetContext): Promise<Hit | null> {
    const hit = await withEntries(async (entries) => {
      const hit = await (context.kind === "FETCH" ? this.#getData(entries, key, context) : this.#getPage(entries, key));
      const localMs = localTime();
      this.#start ??= { localMs, serverUs: entries.journal.clock.toServer(localMs) };
      return hit;
    });
    return hit ?? null;
  }

  async set(key: string, value: Value, context: SetContext): Promise<void> {
    await withEntries(async (entries) => {
      const isData = value?.kind === "FETCH";
      const name = isData ? entries.nameOf("data", key) : this.#nameOfPage(entries, key);
      const { cacheControl } = context;
      const tags = tagsOf(value, context);
      const modifiedUs = entries.journal.clock.toServer(localTime());
      const entry = {
        content: { value, cacheControl },
        tags,
        modifiedUs,
        ...this.#originOf(entries, key, value, tags),
      };
      const isStored = await entries.announce(name, entries.write(name, entry, cacheControl?.expire));
      // `res.revalidate` invalidates only by this write.
      if (!isStored && this.#context._requestHeaders?.["x-prerender-revalidate"])
        await entries.journal.invalidate([name], 0);
    });
  }

  revalidateTag(tags: string | string[], durations?: Durations): Promise<void> {
    return invalidate([tags].flat(), durations);
  }

  resetRequestCache(): void {
    // Each `get` asks the cluster.
  }

  /** Data survives a deployment, as in the default cache of Next.js. */
  async #getData(entries: Entries, key: string, context: GetContext): Promise<Hit | undefined> {
    this.#dataKeys.add(key);
    const name = entries.nameOf("data", key);
    const found = await entries.read<Content>(name, [name, ...(context.tags ?? []), ...(context.softTags ?? [])]);
    if (!found) return undefined;
    const { value } = found.content;
    const lastModified = entries.journal.clock.toLocal(found.modifiedUs);
    if (!found.isStale) return { value, lastModified };
    return { value, lastModified: olderThan(context.revalidate || value?.revalidate || 0) };
  }

  async #getPage(entries: Entries, key: string): Promise<Hit | undefined> {
    const name = this.#nameOfPage(entries, key);
    const found = await entries.readOrLease<Content>(name, [name]);
    if (!found) return undefined;
    const { value, cacheControl } = found.content;
    if (value) this.#returned.set(value, { position: found.position, beganUs: found.beganUs });
    if (found.isStale) return { value, cacheControl: { ...cacheControl, revalidate: 1 }, lastModified: olderThan(1) };
    return { value, cacheControl, lastModified: entries.journal.clock.toLocal(found.modifiedUs) };
  }

  #nameOfPage(entries: Entries, key: string): string {
    return entries.nameOf("page", buildOf(this.#context.serverDistDir), key);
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

function tagsOf(value: Value, context: SetContext): string[] {
  const header = value?.headers?.["x-next-cache-tags"];
  return [...(typeof header === "string" ? header.split(",") : []), ...(context.tags ?? []), ...(value?.tags ?? [])];
}

/** Next.js serves an entry that is older than its `revalidate`, and renders it again in the background. */
function olderThan(seconds: number): number {
  return localTime() - seconds * 1000 - 1;
}
