/** Cached functions, and the keys of their calls: `byEmail("ada@example.com")`. */
import { createHash } from "node:crypto";
import type { SetOptions } from "./lifetime.js";
import { messageOf } from "./log.js";
import { checkOptions } from "./settings.js";
import { pack } from "./values/pack.js";
import { copyOf } from "./values/template.js";
import type { CustomTypes, Packed } from "./values/types.js";
import { unpack } from "./values/unpack.js";

/** Longer arguments are hashed. */
const READABLE_LENGTH_MAX = 200;

export interface CachedOptions<Args extends unknown[], This = unknown> extends Omit<SetOptions, "tags"> {
  /** Returns the data that the result depends on. Default: all arguments. `this` is forwarded only with this option. */
  key?: (this: This, ...args: Args) => unknown;
  tags?: readonly string[] | ((this: This, ...args: Args) => readonly string[]);
}

export interface CachedFunction<Args extends unknown[], Result, This = unknown> {
  (this: This, ...args: Args): Promise<Result>;
  /** Deletes the result for these arguments. If `key` uses `this`, write `invalidate.call(object, …)`. */
  invalidate(...args: Args): Promise<boolean>;
}

interface Backend {
  getOrLoad(key: string, loader: () => unknown, options: SetOptions): Promise<unknown>;
  delete(key: string): Promise<boolean>;
}

interface Definition<Args extends unknown[], Result, This> {
  name: string;
  original: (this: This, ...args: Args) => Result;
  options: CachedOptions<Args, This>;
  types: CustomTypes;
}

export function cacheFunction<Args extends unknown[], Result, This>(
  backend: Backend,
  { name, original, options, types }: Definition<Args, Result, This>,
): CachedFunction<Args, Awaited<Result>, This> {
  if (typeof name !== "string" || !/^[^(]+$/.test(name) || typeof original !== "function") {
    throw new TypeError('cached needs a name without "(", and a function, as in cached("byEmail", findUser)');
  }
  checkOptions(options, ["key", "tags", "ttlMs", "softTtlMs"]);
  const { key: select, tags, ttlMs, softTtlMs } = options;

  function identify(self: This, args: Args): CallKey {
    if (!select) return keyOf(name, args, types);
    const selected = select.apply(self, args);
    if (selected === undefined) throw new TypeError(`\`key\` of ${name} returned undefined`);
    return keyOf(name, [selected], types);
  }

  async function cached(this: This, ...args: Args): Promise<Awaited<Result>> {
    trimUndefined(args);
    const self = (select ? this : undefined) as This;
    const { key, packed } = identify(self, args);
    // The function runs after a lookup. By then, the caller may have changed the objects that the key was made of.
    const loader = () => original.apply(self, packed && !select ? (copyOf(unpack(packed, types)) as Args) : args);
    const ownTags = typeof tags === "function" ? tags.apply(self, args) : tags;
    return (await backend.getOrLoad(key, loader, { ttlMs, softTtlMs, tags: ownTags })) as Awaited<Result>;
  }

  async function invalidate(this: unknown, ...args: Args): Promise<boolean> {
    trimUndefined(args);
    // In `shop.price.invalidate()`, `this` is not the shop. A `key` that needs the shop must fail, not miss the entry.
    return backend.delete(identify((this === cached ? undefined : this) as This, args).key);
  }

  return Object.assign(cached, { invalidate });
}

/** Makes `f(1, undefined)` the same call as `f(1)`, also for the function. */
function trimUndefined(args: unknown[]): void {
  while (args.length > 0 && args.at(-1) === undefined) args.pop();
}

interface CallKey {
  key: string;
  /** Present if any part is an object. */
  packed?: Packed;
}

function keyOf(name: string, parts: unknown[], types: CustomTypes): CallKey {
  const literals = parts.map(literalOf);
  if (!literals.includes(undefined)) {
    const text = literals.join();
    return { key: `${name}(${text.length <= READABLE_LENGTH_MAX ? text : digestOf("text", text)})` };
  }
  try {
    const packed = pack(parts, types);
    return { key: `${name}(${digestOf(packed.body, packed.annotations ?? "")})`, packed };
  } catch (cause) {
    throw new TypeError(`invalid key of ${name}: ${messageOf(cause)}; select plain data with the option \`key\``, {
      cause,
    });
  }
}

function literalOf(value: unknown): string | undefined {
  if (typeof value === "string") return JSON.stringify(value);
  if (typeof value === "bigint") return `${value}n`;
  if (typeof value === "number") return Object.is(value, -0) ? "-0" : String(value);
  return typeof value === "boolean" || value === null || value === undefined ? String(value) : undefined;
}

function digestOf(first: string | Buffer, second: string | Buffer): string {
  return `#${createHash("sha256").update(first).update(second).digest("base64url")}`;
}
