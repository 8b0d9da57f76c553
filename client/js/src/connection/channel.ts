/**
 * A connection to any address that works. It connects on demand, and moves to the next address after a failure.
 *
 * A node closes a connection at an argument above `--max-value`. The later commands are not done, so their callers
 * retry. The next connection does not send such arguments.
 *
 * With `preferLeader`, a connection to the leader replaces the present one, after the requests in flight.
 */
import { randomInt } from "node:crypto";
import { CacheError, NotDone, type Refused, Unavailable, WrongServer } from "../errors.js";
import { detached, now } from "../runtime.js";
import type { Connection, ConnectionEvents, Request } from "./connection.js";
import { type Route, connect } from "./handshake.js";
import { type Leader, LeaderSearch, probe } from "./leader.js";
import { type Reply, isTooLarge, longestOf } from "./resp.js";

export class Channel {
  private connection?: Connection;
  private connecting?: Promise<CacheError | undefined>;
  private addressIndex?: number;
  private readonly search?: LeaderSearch;
  /** The old and the new connection, during a change to the leader. */
  private changing: Connection[] = [];
  private hasConnected = false;
  private failedConnectsCount = 0;
  /** The time since which the node has served no command. */
  private rejectsSince?: number;
  /** Known after a refusal, until the next connection ends: a new cluster may have another limit. */
  private limit?: { bytesMax: number; refusal: Refused };

  constructor(
    private readonly route: Route,
    private readonly events?: Omit<ConnectionEvents, "onReply">,
  ) {
    if (route.prefersLeader && route.addresses.length > 1) this.search = new LeaderSearch(route);
  }

  get isUnreachable(): boolean {
    return this.failedConnectsCount >= this.route.addresses.length;
  }

  /** Returns a reply or an error for each command, after one attempt. */
  exchange(request: Request): Promise<Reply[]> {
    const { connection, search } = this;
    if (!connection) return this.connectAndExchange(request);
    if (search?.isDue) void detached(() => this.followLeader(search, connection));
    return this.send(connection, request);
  }

  /** The next request connects again. */
  close(): void {
    for (const connection of [this.connection, ...this.changing]) connection?.close("the connection was closed");
  }

  private send(connection: Connection, request: Request): Promise<Reply[]> {
    const { limit } = this;
    if (!limit || request.commands.every((it) => longestOf(it) <= limit.bytesMax)) return connection.exchange(request);
    const replies = request.commands.map(async (command) => {
      if (longestOf(command) > limit.bytesMax) return limit.refusal;
      return (await connection.exchange({ ...request, commands: [command] }))[0] as Reply;
    });
    return Promise.all(replies);
  }

  private async connectAndExchange(request: Request): Promise<Reply[]> {
    const errors: CacheError[] = [];
    do {
      const error = await (this.connecting ??= detached(() => this.connectToNext()));
      if (this.connection) return this.send(this.connection, request);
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
    this.failedConnectsCount = connection instanceof CacheError ? this.failedConnectsCount + 1 : 0;
    return connection instanceof CacheError ? connection : this.adopt(connection);
  }

  private async followLeader(search: LeaderSearch, connection: Connection): Promise<void> {
    const leader = await search.find(connection, this.addressIndex!);
    if (!leader) return;
    if (this.connection !== connection) return leader.connection.close("it is not needed");
    // New requests wait for those in flight, so that the old connection fills no near cache after the change.
    this.connection = undefined;
    this.changing = [connection, leader.connection];
    this.connecting = this.changeTo(leader, connection);
  }

  private async changeTo(leader: Leader, old: Connection): Promise<CacheError | undefined> {
    const isIdle = !((await probe(old, this.route)) instanceof Unavailable);
    this.connecting = undefined;
    this.changing = [];
    if (!old.error && (!isIdle || leader.connection.error)) {
      leader.connection.close("it is not needed");
      this.connection = old;
      return undefined;
    }
    old.close("it is not the leader");
    this.addressIndex = leader.addressIndex;
    return this.adopt(leader.connection);
  }

  private adopt(connection: Connection): CacheError | undefined {
    if (connection.error) return new NotDone(connection.error.message);
    connection.events = {
      onPush: (push) => this.events?.onPush(push),
      onReply: (reply, sentAt) => (isTooLarge(reply) ? this.learnLimit(reply) : this.leaveIsolatedNode(reply, sentAt)),
      onClose: () => {
        this.connection = this.rejectsSince = this.limit = undefined;
        this.events?.onClose();
      },
    };
    this.connection = connection;
    this.hasConnected = true;
    return undefined;
  }

  private learnLimit(refusal: Refused): void {
    this.connection?.close("an earlier command exceeded --max-value", NotDone);
    this.limit = { bytesMax: Number(/at most (\d+) bytes/.exec(refusal.message)![1]), refusal };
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
