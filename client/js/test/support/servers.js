/**
 * Real nodes for the tests, and relays that can disturb their connections.
 *
 * `HOARD_BIN` is the path of `hoard`. `HOARD_TEST_PORT` is the first of ten free ports; nodes also use those that are
 * 1000, 2000 and 10000 higher. All test files use the same ports, so they run one at a time.
 */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import net from "node:net";
import os from "node:os";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { parseAddresses } from "../../dist/esm/connection/address.js";
import { Client } from "../../dist/esm/connection/client.js";
import { Channel } from "../../dist/esm/connection/channel.js";
import { throwErrors } from "../../dist/esm/connection/resp.js";
import { Log } from "../../dist/esm/log.js";
import { keepAlive } from "../../dist/esm/runtime.js";

export const ROOT = path.resolve(import.meta.dirname, "../../../..");
export const PORT = Number(process.env.HOARD_TEST_PORT ?? 21001);
/** Only a failing test waits for so long. */
export const PATIENCE_MS = 90_000;
export const FOLDER = fs.mkdtempSync(path.join(os.tmpdir(), "scatterhoard-js-"));

const children = new Set();
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(1));
process.on("exit", () => {
  for (const child of children) child.kill("SIGKILL");
  fs.rmSync(FOLDER, { recursive: true, force: true, maxRetries: 5 });
});

/** Returns the first result that is true. An exception counts as false. */
export async function until(condition) {
  let cause;
  for (const deadline = performance.now() + PATIENCE_MS; performance.now() < deadline; await sleep(10)) {
    try {
      const result = await condition();
      if (result) return result;
    } catch (error) {
      cause = error;
    }
  }
  throw new Error(`never true: ${condition}`, { cause });
}

/** A server process, which ends with the test process at the latest. */
export class Server {
  output = "";

  constructor(program, args, options) {
    this.command = [program, args, options];
    this.start();
  }

  start() {
    this.child = spawn(...this.command);
    this.exited = once(this.child, "exit");
    for (const stream of [this.child.stdout, this.child.stderr]) stream.on("data", (text) => (this.output += text));
    children.add(this.child);
  }

  async waitFor(url) {
    await until(async () => this.child.exitCode !== null || (await fetch(url)).ok);
    assert.equal(this.child.exitCode, null, this.output);
    return this;
  }

  async kill() {
    this.child.kill("SIGKILL");
    await this.exited;
  }
}

export class Node extends Server {
  constructor(offset, ...flags) {
    const name = `n${offset}`;
    const own = ["--name", name, "--listen", `127.0.0.1:${PORT + offset}`, "--state-dir", `${FOLDER}/${name}`];
    // Otherwise a single node would keep its keys for the next one of its name.
    if (!flags.includes("--join")) own.push("--fsync", "off");
    super(process.env.HOARD_BIN ?? `${ROOT}/target/debug/hoard`, ["node", ...own, ...flags], { env: {} });
    this.port = PORT + offset + 1000;
    this.url = `redis://127.0.0.1:${this.port}`;
    this.http = `http://127.0.0.1:${PORT + offset + 2000}`;
  }

  ready() {
    return this.waitFor(`${this.http}/ready`);
  }

  async ask(...command) {
    const channel = new Channel({ addresses: parseAddresses(this.url), timeoutMs: PATIENCE_MS, isTracked: false });
    const replies = await keepAlive(new Client(channel, new Log("test")).send([command], { timeoutMs: PATIENCE_MS }));
    channel.close();
    return throwErrors(replies)[0];
  }
}

/** Forwards TCP to a node. */
export class Relay {
  #sockets = new Set();
  #mode = "open";
  #held = [];

  constructor(offset, node) {
    this.url = `redis://127.0.0.1:${PORT + offset}`;
    const accept = (client) => {
      if (this.#mode === "cut") return client.destroy();
      const server = net.connect({ host: "127.0.0.1", port: node.port, noDelay: true });
      this.#forward(client, server);
      this.#forward(server, client, { hasReplies: true });
    };
    net
      .createServer({ noDelay: true }, accept)
      .listen(PORT + offset, "127.0.0.1")
      .unref();
  }

  /** Holds all bytes until `heal`. */
  silence() {
    this.#mode = "silent";
  }

  get isHolding() {
    return this.#held.length > 0;
  }

  /** Forwards only the commands, until `heal`. */
  loseReplies() {
    this.#mode = "losing";
  }

  /** Closes all connections, and new ones until `heal`. */
  cut() {
    this.#mode = "cut";
    for (const socket of this.#sockets) socket.destroy();
  }

  /** Rejects single commands until `heal`, like a node that is cut off from its cluster. */
  isolate() {
    this.#mode = "isolated";
  }

  heal() {
    this.#mode = "open";
    for (const send of this.#held.splice(0)) send();
  }

  #forward(origin, target, { hasReplies } = {}) {
    this.#sockets.add(origin.unref());
    origin.on("data", (data) => {
      if (this.#mode === "losing" && hasReplies) return;
      if (hasReplies) this.lastReplies = data;
      if (this.#mode === "silent") this.#held.push(() => target.write(data));
      else if (this.#mode === "isolated") origin.write("-CLUSTERDOWN no leader\r\n");
      else target.write(data);
    });
    for (const event of ["error", "close"]) origin.on(event, () => target.destroy());
  }
}
