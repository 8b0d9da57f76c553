/**
 * One socket with a pipeline of requests. It reports replies and pushes synchronously, in wire order, and never
 * repeats a command.
 *
 * Silence is counted in ticks of a timer. Node.js reads the socket between two ticks, so a blocked event loop or a
 * paused process does not look like an outage. A request that times out stays in flight: closing the connection would
 * lose load leases and the near caches.
 */
import type { Socket } from "node:net";
import type { TLSSocket } from "node:tls";
import { type CacheError, InDoubt, NotDone, type Unavailable } from "../errors.js";
import { messageOf } from "../log.js";
import { now, startTimer } from "../runtime.js";
import { type Address, openSocket } from "./address.js";
import { type Command, Malformed, type Reply, ReplyReader, appendCommand } from "./resp.js";

const TICKS_PER_TIMEOUT = 8;
/** A node that owes a reply for this long is given up. A node waits one second for a leader. */
const SILENT_TICKS_MAX = 3 * TICKS_PER_TIMEOUT;

export interface Request {
  /** At least one. */
  commands: readonly Command[];
  /** It is extended while the node sends replies. Otherwise a burst of calls would look like an outage. */
  deadline: number;
  /** The time for which the command may block. It does not count as silence. */
  blocksMs?: number;
  /** Runs right before the sending, with no code of the application in between. False gives `NotDone`. */
  mayBeSent?: () => boolean;
  /** Runs before any later reply or push is processed. `sentAt` is not later than the sending of the command. */
  onReply?: (command: Command, reply: Reply, sentAt: number) => void;
  /** Receives the replies that arrive after a timeout. */
  onLateReply?: (command: Command, reply: Reply) => void;
}

export interface ConnectionEvents {
  onPush(push: Reply[]): void;
  /** Follows the `onReply` of the request. */
  onReply(reply: Reply, sentAt: number): void;
  onClose(): void;
}

interface InFlight {
  request: Request;
  sentAt: number;
  replies: Reply[];
  ticksAfterDeadline: number;
  /** Missing after a timeout. */
  resolve?: (replies: Reply[]) => void;
  next?: InFlight;
}

export class Connection {
  events?: ConnectionEvents;
  /** The reason why the connection has ended. */
  error?: CacheError;
  /** True if it has ended because of the protocol or the certificates. */
  isIncompatible = false;
  private readonly socket: Socket;
  private readonly label: string;
  private oldest?: InFlight;
  private newest?: InFlight;
  private unsent: InFlight[] = [];
  private timer?: NodeJS.Timeout;
  private silentTicks = 0;

  constructor(
    address: Address,
    private readonly timeoutMs: number,
  ) {
    const reader = new ReplyReader(
      (reply) => this.dispatch(reply),
      (push) => this.events?.onPush(push),
    );
    const socket = openSocket(address, (chunk) => {
      this.silentTicks = 0;
      try {
        reader.feed(chunk);
      } catch (error) {
        this.isIncompatible = true;
        this.close(error instanceof Malformed ? "a reply does not follow the Redis protocol" : messageOf(error));
      }
    });
    this.socket = socket.setNoDelay().unref();
    this.label = address.label;
    socket.on("error", (error: NodeJS.ErrnoException) => {
      this.isIncompatible =
        Boolean((socket as TLSSocket).authorizationError) || /^(ERR_SSL|EPROTO)/.test(error.code ?? "");
      this.close(`${this.isIncompatible ? "TLS failed: " : ""}${error.message || error.code}`);
    });
    socket.on("end", () => this.close("the node closed the connection"));
  }

  /** Returns a reply or an error for each command. */
  exchange(request: Request): Promise<Reply[]> {
    return new Promise((resolve) => {
      const entry: InFlight = { request, sentAt: now(), replies: [], ticksAfterDeadline: 0, resolve, next: undefined };
      // A promise, because fake timers include `nextTick`.
      if (this.unsent.length === 0) void Promise.resolve().then(() => this.flush());
      this.unsent.push(entry);
    });
  }

  /** The commands without a reply fail with this class. */
  close(reason: string, Failure: typeof Unavailable = InDoubt): void {
    if (this.error) return;
    this.error = new Failure(`${this.label}: ${reason}`);
    this.socket.destroy();
    this.timer?.close();
    this.events?.onClose();
    for (let entry = this.oldest; entry; entry = entry.next) fail(entry, this.error);
    this.oldest = this.newest = this.events = undefined;
  }

  private flush(): void {
    const pieces: (string | Buffer)[] = [];
    for (const entry of this.unsent) {
      if (this.error || entry.request.mayBeSent?.() === false) {
        fail(entry, new NotDone(this.error?.message ?? "the time for the command has ended"));
        continue;
      }
      if (this.newest) this.newest.next = entry;
      else this.oldest = entry;
      this.newest = entry;
      for (const command of entry.request.commands) appendCommand(pieces, command);
    }
    this.unsent = [];
    if (pieces.length === 0) return;
    this.timer ??= startTimer(this.timeoutMs / TICKS_PER_TIMEOUT, () => this.tick());
    if (pieces.length > 1) this.socket.cork();
    for (const piece of pieces) this.socket.write(piece, "latin1");
    this.socket.uncork();
  }

  private dispatch(reply: Reply): void {
    const entry = this.oldest;
    if (!entry) return this.close("the node ended the session");
    const { request, replies } = entry;
    const command = request.commands[replies.length]!;
    if (entry.resolve) request.onReply?.(command, reply, entry.sentAt);
    else request.onLateReply?.(command, reply);
    replies.push(reply);
    if (replies.length === request.commands.length) {
      this.oldest = entry.next;
      if (!this.oldest) this.newest = undefined;
      entry.resolve?.(replies);
    }
    this.events?.onReply(reply, entry.sentAt);
  }

  private tick(): void {
    if (!this.oldest) {
      this.timer = undefined;
      return;
    }
    const time = now();
    if (time < this.oldest.sentAt + (this.oldest.request.blocksMs ?? 0)) this.silentTicks = 0;
    if (++this.silentTicks > SILENT_TICKS_MAX) return this.close("no response");
    for (let entry: InFlight | undefined = this.oldest; entry; entry = entry.next) {
      if (!entry.resolve || time < entry.request.deadline) continue;
      if (this.silentTicks >= TICKS_PER_TIMEOUT || ++entry.ticksAfterDeadline > SILENT_TICKS_MAX) {
        fail(entry, new InDoubt(`${this.label}: no response in time`));
      }
    }
    this.timer?.refresh();
  }
}

function fail(entry: InFlight, error: CacheError): void {
  const { request, replies } = entry;
  entry.resolve?.(request.commands.map((_, index) => (index < replies.length ? (replies[index] as Reply) : error)));
  entry.resolve = undefined;
}
