/** Cached functions, and the keys of their calls: `byEmail("ada@example.com")`. */
import { createHash } from "node:crypto";
import type { SetOptions } from "./lifetime.js";
import { WRAPPED } from "./loading/nesting.js";
import { type Log, messageOf } from "./log.js";
import { checkBoolean, checkOptions } from "./settings.js";
import { canonicalText, literalOf } from "./values/canonical.js";
import { pack } from "./values/pack.js";
import { copyOf } from "./values/template.js";
import type { CustomTypes, Packed } from "./values/types.js";
import { unpack } from "./values/unpack.js";

/** Longer arguments are hashed. */
const READABLE_LENGTH_MAX = 200;
/** Further names of a cache are not checked. */
const NAMES_COUNT_MAX = 4096;

/** The first function of each name, by cache. */
const originals = new WeakMap<Backend, Map<string, WeakRef<object>>>();

export interface CachedOptions<Args extends unknown[], This = unknown> extends Omit<SetOptions, "tags"> {
  /** Returns the data that the result depends on. Default: all arguments. `this` is forwarded only with this option. */
  key?: (this: This, ...args: Args) => unknown;
  tags?: readonly string[] | ((this: This, ...args: Args) => readonly string[]);
  /** Leaves the order of properties, maps and sets out of the key. Default: false. */
  sortKeys?: boolean;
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
  log: Log;
}

export function cacheFunction<Args extends unknown[], Result, This>(
  backend: Backend,
  { name, original, options, types, log }: Definition<Args, Result, This>,
): CachedFunction<Args, Awaited<Result>, This> {
  if (typeof name !== "string" || !/^[^(]+$/.test(name) || typeof original !== "function") {
    throw new TypeError('cached needs a name without "(", and a function, as in cached("byEmail", findUser)');
  }
  checkOptions(options, ["key", "tags", "ttlMs", "softTtlMs", "sortKeys"]);
  const { key: select, tags, ttlMs, softTtlMs } = options;
  const format = { types, sortKeys: checkBoolean("sortKeys", options.sortKeys) };
  const argumentsCountMax = argumentsCountMaxOf(original);
  if (!claimName(backend, name, original)) {
    log.warnOnce(`two functions are named ${name}, and share their results; give each its own name`);
  }

  function identify(self: This, args: Args): CallKey {
    if (!select) return keyOf(name, args, format);
    const selected = select.apply(self, args);
    if (selected === undefined) throw new TypeError(`\`key\` of ${name} returned undefined`);
    return keyOf(name, [selected], format);
  }

  async function cached(this: This, ...args: Args): Promise<Awaited<Result>> {
    trimUndefined(args);
    if (!select && (args.length > argumentsCountMax || (isIteration(args) && original.length < args.length))) {
      log.warnOnce(
        `${name} got surplus arguments, which are part of its key, so \`invalidate\` may miss it; ` +
          "write list.map((it) => f(it)), or use the option `key`",
      );
    }
    const self = (select ? this : undefined) as This;
    const { key, packed } = identify(self, args);
    // The function runs after a lookup. By then, the caller may have changed the objects that the key was made of.
    const loader = () => original.apply(self, packed && !select ? (copyOf(unpack(packed, types)) as Args) : args);
    loader[WRAPPED] = original;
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

/** Returns false if another function has the name. Equal source would prove nothing: closures may differ. */
function claimName(backend: Backend, name: string, original: object): boolean {
  const known = originals.get(backend) ?? new Map<string, WeakRef<object>>();
  if (known.has(name)) return known.get(name)?.deref() === original;
  if (known.size < NAMES_COUNT_MAX) originals.set(backend, known.set(name, new WeakRef(original)));
  return true;
}

/** `length` ends before the first default or rest parameter, so only the source can tell if it is the maximum. */
function argumentsCountMaxOf(original: { length: number }): number {
  const source = Function.prototype.toString.call(original).replace(/\/\*.*?\*\//gs, "");
  const [parameters = ""] = source.split(/\)|=>/, 1);
  return /[=./]/.test(parameters) || /\barguments\b|\[native code]/.test(source) ? Infinity : original.length;
}

/** Returns true for the arguments that `map` and `forEach` pass: an item, its index, and the array. */
function isIteration(args: unknown[]): boolean {
  return args.length === 3 && Array.isArray(args[2]) && typeof args[1] === "number" && args[2][args[1]] === args[0];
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

function keyOf(
  name: string,
  parts: unknown[],
  { types, sortKeys }: { types: CustomTypes; sortKeys: boolean },
): CallKey {
  const literals = parts.map(literalOf);
  if (!literals.includes(undefined)) {
    const text = literals.join();
    return { key: `${name}(${text.length <= READABLE_LENGTH_MAX ? text : digestOf("text", text)})` };
  }
  try {
    const packed = pack(parts, types);
    const digest = sortKeys
      ? digestOf("sorted", canonicalText(unpack(packed, types), types))
      : digestOf(packed.body, packed.annotations ?? "");
    return { key: `${name}(${digest})`, packed };
  } catch (cause) {
    throw new TypeError(`invalid key of ${name}: ${messageOf(cause)}; select plain data with the option \`key\``, {
      cause,
    });
  }
}

function digestOf(first: string | Buffer, second: string | Buffer): string {
  return `#${createHash("sha256").update(first).update(second).digest("base64url")}`;
}
