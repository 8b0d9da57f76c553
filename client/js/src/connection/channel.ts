/** A connection to any address that works. It connects on demand, and moves to the next address after a failure. */
import { randomInt } from "node:crypto";
import { CacheError, NotDone, Unavailable, WrongServer } from "../errors.js";
import { detached, now } from "../runtime.js";
import type { Connection, ConnectionEvents, Request } from "./connection.js";
import { type Route, connect } from "./handshake.js";
import type { Reply } from "./resp.js";

export class Channel {
  private connection?: Connection;
  private connecting?: Promise<CacheError | undefined>;
  private addressIndex?: number;
  private hasConnected = false;
  /** The time since which the node has served no command. */
  private rejectsSince?: number;

  constructor(
    private readonly route: Route,
    private readonly events?: Omit<ConnectionEvents, "onReply">,
  ) {}

  /** Returns a reply or an error for each command, after one attempt. */
  exchange(request: Request): Promise<Reply[]> {
    return this.connection ? this.connection.exchange(request) : this.connectAndExchange(request);
  }

  /** The next request connects again. */
  close(): void {
    this.connection?.close("the connection was closed");
  }

  private async connectAndExchange(request: Request): Promise<Reply[]> {
    const errors: CacheError[] = [];
    do {
      const error = await (this.connecting ??= detached(() => this.connectToNext()));
      if (this.connection) return this.connection.exchange(request);
      errors.push(error ?? new NotDone("the connection was closed"));
    } while (errors.length < this.route.addresses.length && now() < request.deadline);
    const cause = errors.find((it) => it instanceof WrongServer) ?? errors[0]!;
    // Only a program that has never reached the cluster is misconfigured. Others must survive an outage.
    const error = this.hasConnected ? new NotDone(cause.message) : cause;
    return request.commands.map(() => error);
  }

  private async connectToNext(): Promise<CacheError | undefined> {
    const { addresses } = this.route;
    this.addressIndex = ((this.addressIndex ?? randomInt(addresses.length)) + 1) % addresses.length;
    const connection = await connect(addresses[this.addressIndex]!, this.route);
    this.connecting = undefined;
    if (connection instanceof CacheError) return connection;
    if (connection.error) return new NotDone(connection.error.message);
    connection.events = {
      onPush: (push) => this.events?.onPush(push),
      onReply: (reply, sentAt) => this.leaveIsolatedNode(reply, sentAt),
      onClose: () => {
        this.connection = this.rejectsSince = undefined;
        this.events?.onClose();
      },
    };
    this.connection = connection;
    this.hasConnected = true;
    return undefined;
  }

  /** A node that is cut off from the cluster still responds: with errors, and with empty probes. */
  private leaveIsolatedNode(reply: Reply, sentAt: number): void {
    if (reply instanceof Unavailable) {
      this.rejectsSince ??= sentAt;
      if (this.route.addresses.length > 1 && now() - this.rejectsSince > this.route.timeoutMs / 2) {
        this.connection?.close("the node reaches no leader");
      }
    } else if (!Array.isArray(reply) || reply.length > 0) {
      this.rejectsSince = undefined;
    }
  }
}
