/**
 * The names of the cached functions of one cache. A name belongs to one function, because it is all that a key says
 * about the function. Equal source would prove nothing: closures may differ.
 *
 * In development, hot reloading defines functions again, while the cache may survive. The function that was defined or
 * called last then takes over the name, after the results of the other one are deleted.
 */
import type { Log } from "../log.js";

/** The right of a function to use its name. */
export interface Claim {
  /** Only in development. It aborts when another function takes over. */
  signal?: AbortSignal;
  /** After a takeover: true once the old results are deleted, and false if that has failed. */
  isCleared?: Promise<boolean>;
}

interface Owner {
  original: WeakRef<object>;
  claim: Claim;
  controller?: AbortController;
}

export class FunctionNames {
  private readonly owners = new Map<string, Owner>();

  constructor(
    private readonly log: Log,
    private readonly clearPrefix: (prefix: string) => Promise<void>,
  ) {}

  claim(name: string, original: object): Claim {
    const old = this.owners.get(name);
    if (old?.original.deref() === original) return old.claim;
    if (old && !old.controller) {
      throw new TypeError(
        `this cache has another function named ${name}; give each its own name, and call \`cached\` once for it`,
      );
    }
    const isReplaceable = old !== undefined || process.env.NODE_ENV === "development";
    const controller = isReplaceable ? new AbortController() : undefined;
    const claim = { signal: controller?.signal, isCleared: old && this.takeOver(name, old) };
    this.owners.set(name, { original: new WeakRef(original), claim, controller });
    return claim;
  }

  private async takeOver(name: string, old: Owner): Promise<boolean> {
    this.log.warnOnce(`a new function replaces ${name}, as after a hot reload; outside development, this is an error`);
    old.controller?.abort();
    try {
      await this.clearPrefix(`${name}(`);
      return true;
    } catch {
      this.log.warnOnce(`${name} is not cached, because the results of its predecessor could not be deleted`);
      return false;
    }
  }
}
