// A cluster of real processes, controlled through scripts/cluster.

import { execFile, execFileSync } from "node:child_process";
import { once } from "node:events";
import { writeFile } from "node:fs/promises";
import { connect, createServer } from "node:net";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

export const ROOT = fileURLToPath(new URL("../..", import.meta.url));
export const TOKEN = "admin-token-of-the-browser-test";

const SCRIPT = join(ROOT, "scripts/cluster");
const PORT_OFFSETS = { cluster: 0, anyKey: 1000, http: 2000, peer: 10000 };
const NODES_COUNT_MAX = 4;

export class Cluster {
  /** Starts three nodes, with their files in `dir`. They stop when this process exits. */
  static async start(dir, ...options) {
    const cluster = new Cluster(join(dir, "cluster"), await freePort());
    const tokenFile = join(dir, "token");
    await writeFile(tokenFile, TOKEN, { mode: 0o600 });
    process.on("exit", () => execFileSync(SCRIPT, ["down", "--dir", cluster.dir]));
    for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"]) process.on(signal, () => process.exit(1));
    // A failed node must stay a member, however long the screenshots take.
    const flags = ["--admin-token-file", tokenFile, "--replace-after", "1h", "--zone", "rack-1"];
    await cluster.run("up", 3, "--port", cluster.port, ...options, "--", ...flags);
    return cluster;
  }

  constructor(dir, port) {
    this.dir = dir;
    this.port = port;
  }

  /** Runs a command of scripts/cluster. */
  run(command, ...args) {
    return promisify(execFile)(SCRIPT, [command, "--dir", this.dir, ...args.map(String)]);
  }

  url(node) {
    return `http://127.0.0.1:${this.port + PORT_OFFSETS.http + node - 1}`;
  }

  /** Requests the value of a key from node 1, with the token. `options` are those of `fetch`. */
  value(key, options = {}) {
    const headers = { Authorization: `Bearer ${TOKEN}`, "X-Hoard": "1" };
    return fetch(`${this.url(1)}/api/value?key=${encodeURIComponent(key)}`, { headers, ...options });
  }

  /** Connects to the any-key port of a node. Returns a function that sends a command and ignores the reply. */
  async client(node = 1) {
    const socket = connect(this.port + PORT_OFFSETS.anyKey + node - 1, "127.0.0.1");
    await once(socket, "connect");
    socket.resume().unref();
    const bulk = (word) => `$${Buffer.byteLength(word)}\r\n${word}\r\n`;
    return (...words) => socket.write(`*${words.length}\r\n${words.map(bulk).join("")}`);
  }
}

/** Returns a port that is free for a cluster, together with the other ports of its nodes. */
async function freePort() {
  for (let base = 25001; base < 26000; base += 10) {
    const ports = Object.values(PORT_OFFSETS).flatMap((offset) =>
      Array.from({ length: NODES_COUNT_MAX }, (_, index) => base + offset + index),
    );
    if ((await Promise.all(ports.map(isFree))).every(Boolean)) return base;
  }
  throw new Error("no free ports for a cluster");
}

function isFree(port) {
  return new Promise((resolve) => {
    const server = createServer().on("error", () => resolve(false));
    server.listen(port, "127.0.0.1", () => server.close(() => resolve(true)));
  });
}
