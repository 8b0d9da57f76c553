/** Opens a connection: the login, the database, tracking, and the check that the server can serve a cache. */
import { CacheError, NotDone, Unavailable, WrongServer } from "../errors.js";
import { messageOf } from "../log.js";
import { now } from "../runtime.js";
import type { Address } from "./address.js";
import { Connection } from "./connection.js";
import { type Command, type Reply, textOf, throwErrors } from "./resp.js";

/**
 * A user may lack the permission for the first command. With the second, the requests that share a connection do not
 * wait for each other: only those for one key need their order. The third keeps the reads of the Next.js handlers at
 * the leader, also in a database with `--replica-reads`.
 */
const OPTIONAL: readonly Command[] = [
  ["CLIENT", "SETINFO", "LIB-NAME", "scatterhoard-js"],
  ["CLIENT", "INDEPENDENT", "ON"],
  ["CLIENT", "NEAR", "OFF"],
];

/** The settings of a connection. */
export interface Route {
  addresses: readonly Address[];
  timeoutMs: number;
  isTracked: boolean;
  prefersLeader: boolean;
}

export async function connect(address: Address, route: Route): Promise<Connection | NotDone | WrongServer> {
  let connection;
  try {
    connection = new Connection(address, route.timeoutMs);
    await logIn(connection, address, route);
    await prepare(connection, address, route);
    return connection;
  } catch (error) {
    connection?.close("the handshake failed");
    if (error instanceof Unavailable && !connection?.isIncompatible) return new NotDone(error.message);
    return new WrongServer(`cannot use ${address.label}: ${messageOf(error)}`);
  }
}

async function logIn(connection: Connection, { username, password, options }: Address, route: Route): Promise<void> {
  const words = ["HELLO", "3"];
  if (username || password) words.push("AUTH", username || "default", password);
  if (options.client_name) words.push("SETNAME", options.client_name);
  const commands = [words.map((word) => Buffer.from(word))];
  const [hello] = await connection.exchange({ commands, deadline: now() + route.timeoutMs });
  // That reply quotes the arguments, including the password.
  if (isUnknownCommand(hello)) throw new Error("it is not a Scatterhoard node: it lacks HELLO");
  if (hello instanceof CacheError) throw hello;
  const fields = Array.isArray(hello) ? hello.map(textOf) : [];
  if (fields[fields.indexOf("mode") + 1] === "cluster") {
    throw new Error(
      "it is a cluster port; the any-key port is 1000 higher by default, or 1000 lower with --standalone",
    );
  }
}

async function prepare(connection: Connection, address: Address, route: Route): Promise<void> {
  const commands: Command[] = [...OPTIONAL];
  if (address.database) commands.push(["SELECT", address.database]);
  if (route.isTracked) commands.push(["CLIENT", "TRACKING", "ON"]);
  commands.push(["HOARD.PROBE"]);
  const replies = (await connection.exchange({ commands, deadline: now() + route.timeoutMs })).slice(OPTIONAL.length);
  if (isUnknownCommand(replies.at(-1))) {
    throw new Error("it is not a Scatterhoard node: it lacks HOARD.PROBE, like Redis, Valkey and ports for Sentinel");
  }
  throwErrors(replies);
}

function isUnknownCommand(reply: Reply | undefined): boolean {
  return reply instanceof CacheError && reply.message.includes("unknown command");
}
