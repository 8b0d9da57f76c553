/**
 * Sends the invalidations of a cache, and retries them until the cluster confirms them.
 *
 * After a failure, an invalidation is *pending*: it hides its keys from all caches of this process that share an
 * address with its cache.
 */
import { databaseOf } from "./connection/address.js";
import { BATCH_COMMANDS_MAX, type Client } from "./connection/client.js";
import { Link } from "./connection/link.js";
import { type Command, type Reply, isTooLarge } from "./connection/resp.js";
import { CacheError, PermissionDenied, WrongServer } from "./errors.js";
import type { Log } from "./log.js";
import { NameMap } from "./name-map.js";
import type { Tracking } from "./near/tracking.js";
import { detached, shared, sleep } from "./runtime.js";
import type { Settings } from "./settings.js";

/** The pause between two rounds doubles within this range. */
const RETRY_MS_MIN = 100;
const RETRY_MS_MAX = 1000;

export type Scope = "KEY" | "TAG" | "PREFIX";
const SCOPES = ["PREFIX", "TAG", "KEY"] as const;

/** The instances that are retrying. */
const retrying = shared("invalidations", () => new Set<Invalidations>());

export class Invalidations {
  /** The number of the last failure of each target. Only an attempt that began after this failure can confirm it. */
  private readonly pending: Record<Scope, NameMap<number>> = {
    KEY: new NameMap(),
    TAG: new NameMap(),
    PREFIX: new NameMap(),
  };
  private failuresCount = 0;
  private readonly databases: string[];

  constructor(
    private readonly settings: Settings,
    private readonly client: Client,
    private readonly tracking: Tracking | undefined,
    private readonly log: Log,
  ) {
    this.databases = settings.addresses.map(databaseOf);
  }

  get pendingCount(): number {
    return SCOPES.reduce((count, scope) => count + this.pending[scope].size, 0);
  }

  /** Returns true if a pending invalidation of this process may remove the key. */
  hides(name: string): boolean {
    if (retrying.size === 0) return false;
    return [...retrying].some(
      (other) => other.covers(name) && other.databases.some((it) => this.databases.includes(it)),
    );
  }

  /** Returns a reply or an error for each target. */
  async send(scope: Scope, targets: readonly string[], { isRetry = false } = {}): Promise<Reply[]> {
    const confirm = this.beginAttempt(scope);
    const commands = targets.map((it): Command => (scope === "KEY" ? ["DEL", it] : ["HOARD.INVALIDATE", scope, it]));
    this.dropNear(scope, targets);
    const options = { timeoutMs: this.settings.patienceMs, ignoresBreaker: isRetry, isUntraced: isRetry };
    const replies = await this.client.send(commands, options);
    this.dropNear(scope, targets);
    for (const [index, target] of targets.entries()) {
      const reply = replies[index];
      const isPermanent =
        reply instanceof PermissionDenied ||
        isTooLarge(reply) ||
        (reply instanceof WrongServer && !this.pending[scope].has(target));
      if (reply instanceof CacheError && !isPermanent) this.retryLater(scope, target);
      else confirm(target);
    }
    return replies;
  }

  /** Returns the function that confirms the targets of a write that is sent now. */
  beginAttempt(scope: Scope): (target: string) => void {
    const { failuresCount } = this;
    const pending = this.pending[scope];
    return (target) => {
      if ((pending.get(target) ?? Infinity) <= failuresCount) pending.delete(target);
    };
  }

  /** Sends pending invalidations, the oldest first, as long as the cluster confirms some. */
  async flush(): Promise<void> {
    for (let countBefore = Infinity; this.pendingCount < countBefore;) {
      countBefore = this.pendingCount;
      const attempts = SCOPES.filter((scope) => this.pending[scope].size > 0).map((scope) => {
        const oldest = [...this.pending[scope].keys()].slice(0, BATCH_COMMANDS_MAX);
        return this.send(scope, oldest, { isRetry: true });
      });
      await Promise.all(attempts);
    }
  }

  /** Ends the near hits of the targets, in all caches of this process that share an address with this one. */
  dropNear(scope: Scope, targets: readonly string[]): void {
    for (const tracking of Link.trackingsOf(this.databases)) {
      if (scope === "KEY" && tracking === this.tracking) tracking.remove(targets);
      // On another connection, a reply with the old value may still be on its way.
      else if (scope === "TAG" || tracking.hasSubscriber(this.settings.prefix)) tracking.distrust();
    }
  }

  private covers(name: string): boolean {
    const { KEY, TAG, PREFIX } = this.pending;
    // Only the cluster knows the tags of a value, so a tag covers all keys.
    return KEY.has(name) || TAG.size > 0 || (PREFIX.size > 0 && name.startsWith(this.settings.prefix));
  }

  private retryLater(scope: Scope, target: string): void {
    // A known target moves to the end, so that an unavailable partition does not delay the others.
    if (this.pending[scope].delete(target) || this.pendingCount < this.settings.pendingInvalidationsMax) {
      this.pending[scope].set(target, ++this.failuresCount);
    } else {
      this.log.warnOnce("too many invalidations are pending: this cache will be cleared, but others may miss a tag");
      this.pending.PREFIX.set(this.settings.prefix, ++this.failuresCount);
    }
    if (!retrying.has(this)) void detached(() => this.retryUntilConfirmed());
  }

  private async retryUntilConfirmed(): Promise<void> {
    retrying.add(this);
    for (let pauseMs = RETRY_MS_MIN; this.pendingCount > 0; pauseMs = Math.min(2 * pauseMs, RETRY_MS_MAX)) {
      await sleep(pauseMs);
      await this.flush();
    }
    retrying.delete(this);
  }
}
