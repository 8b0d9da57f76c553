/** Sends the commands of one cache, with retries and a circuit breaker. Errors are returned in place of replies. */
import { CacheError, InDoubt, NotDone, Refused, Unavailable, WrongServer } from "../errors.js";
import type { Log } from "../log.js";
import { NameSet } from "../name-map.js";
import { now, sleep } from "../runtime.js";
import type { Telemetry } from "../telemetry/telemetry.js";
import type { Request } from "./connection.js";
import type { Transport } from "./link.js";
import type { Command, Reply } from "./resp.js";

/** Commands that share a deadline. */
export const BATCH_COMMANDS_MAX = 500;
/** The pause between two attempts doubles within this range. */
const RETRY_MS_MIN = 10;
const RETRY_MS_MAX = 200;
/** After this many consecutive failures, one call per pause is sent, until one succeeds. */
const BREAKER_FAILURES = 5;
const BREAKER_PAUSE_MS = 1000;

export interface SendOptions extends Pick<Request, "onReply" | "onLateReply"> {
  timeoutMs: number;
  /** A command that may have been executed is not sent again. */
  isAtMostOnce?: boolean;
  /** The commands change nothing, so they are never in doubt. */
  isReadOnly?: boolean;
  ignoresBreaker?: boolean;
  /** No span, because the request is a repetition or belongs to no call. */
  isUntraced?: boolean;
  /** For the span of a read. It runs after the replies. */
  isHit?: () => boolean;
}

export function* retryPauses(): Generator<number> {
  for (let pauseMs = RETRY_MS_MIN; ; pauseMs = Math.min(2 * pauseMs, RETRY_MS_MAX)) yield pauseMs;
}

export class Client {
  private failuresCount = 0;
  private pausedUntil = 0;
  private isOpen = false;
  /** A request has run out of time, and none has succeeded since. */
  private hasTimedOut = false;

  /** `outageTimeoutMs` limits all timeouts after one has passed, and while no node is reachable: that is no failover. */
  constructor(
    private readonly transport: Transport,
    private readonly log: Log,
    private readonly telemetry?: Telemetry,
    private readonly outageTimeoutMs = Infinity,
  ) {}

  /** Returns a reply or an error for each command. */
  send(commands: readonly Command[], options: SendOptions): Promise<Reply[]> {
    const [first] = commands;
    if (!first || !this.telemetry || options.isUntraced) return this.sendUntraced(commands, options);
    const names =
      first[0] === "HOARD.INVALIDATE" ? [] : [...new NameSet(commands.map((command) => command[1] as string))];
    return this.telemetry.request(first[0] as string, names, () => this.sendUntraced(commands, options), options.isHit);
  }

  private async sendUntraced(commands: readonly Command[], options: SendOptions): Promise<Reply[]> {
    if (commands.length === 0) return [];
    if (commands.length > BATCH_COMMANDS_MAX) return this.sendInBatches(commands, options);
    if (!options.ignoresBreaker && !this.passesBreaker()) {
      const error = new NotDone("not sent: the cluster repeatedly did not respond");
      return commands.map(() => error);
    }
    if (!this.isOpen) this.transport.retain?.();
    this.isOpen = true;
    const { timeoutMs, onReply, onLateReply } = options;
    const outageDeadline = now() + Math.min(timeoutMs, this.outageTimeoutMs);
    const request = { commands, deadline: this.hasTimedOut ? outageDeadline : now() + timeoutMs, onReply, onLateReply };
    const replies = await this.transport.exchange(request);
    if (this.failuresCount > 0 || replies.some((reply) => reply instanceof CacheError)) {
      const deadline = () => (this.transport.isUnreachable ? outageDeadline : request.deadline);
      await this.retry(request, replies, options.isAtMostOnce ? NotDone : Unavailable, deadline);
      this.record(replies);
      this.hasTimedOut = this.failuresCount > 0 && (this.hasTimedOut || now() + RETRY_MS_MAX >= deadline());
      if (options.isReadOnly) return replies.map((it) => (it instanceof InDoubt ? new NotDone(it.message) : it));
    }
    return replies;
  }

  /** The next command connects again. */
  close(): void {
    if (this.isOpen) this.transport.release?.();
    this.isOpen = false;
  }

  private async sendInBatches(commands: readonly Command[], options: SendOptions): Promise<Reply[]> {
    const replies = [];
    for (let start = 0; start < commands.length; start += BATCH_COMMANDS_MAX) {
      replies.push(...(await this.sendUntraced(commands.slice(start, start + BATCH_COMMANDS_MAX), options)));
    }
    return replies;
  }

  /** Replaces the errors of this class in `replies`, until the deadline. */
  private async retry(request: Request, replies: Reply[], Retried: typeof Unavailable, deadline: () => number) {
    for (const pauseMs of retryPauses()) {
      const failed = [...replies.keys()].filter((index) => replies[index] instanceof Retried);
      if (failed.length === 0 || now() + pauseMs >= deadline()) return;
      await sleep(pauseMs);
      if (!this.isOpen) return;
      const commands = failed.map((index) => request.commands[index]!);
      for (const [position, reply] of (await this.transport.exchange({ ...request, commands })).entries()) {
        const index = failed[position]!;
        const staysInDoubt = replies[index] instanceof InDoubt && reply instanceof NotDone;
        if (!staysInDoubt) replies[index] = reply;
      }
    }
  }

  private passesBreaker(): boolean {
    if (this.failuresCount < BREAKER_FAILURES) return true;
    if (now() < this.pausedUntil) return false;
    this.pausedUntil = now() + BREAKER_PAUSE_MS;
    return true;
  }

  private record(replies: Reply[]): void {
    if (!this.isOpen) return;
    if (replies.every((reply) => reply instanceof Unavailable)) {
      this.pausedUntil = now() + BREAKER_PAUSE_MS;
      if (this.failuresCount++ === 0) this.log.warn(`the cluster is unavailable: ${replies[0]?.message}`);
      return;
    }
    // Callers such as Keyv hide this error.
    const wrong = replies.find((reply) => reply instanceof WrongServer);
    if (wrong) this.log.warnOnce(`nothing is cached: ${wrong.message}`);
    else if (this.failuresCount > 0) this.log.warn("the cluster is available again");
    this.failuresCount = 0;
    const refusal = replies.find((reply) => reply instanceof Refused);
    if (refusal) this.log.warnOnce(`the cluster refused a command: ${refusal.message}`);
  }
}
