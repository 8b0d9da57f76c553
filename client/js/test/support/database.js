/** An SQLite database with its own queue, and a real worker for it. `HOARD_WRITER_BIN` is the path of `hoard-writer`. */
import { DatabaseSync } from "node:sqlite";
import { Table, Writes } from "scatterhoard";
import { FOLDER, PATIENCE_MS, ROOT, Server } from "./servers.js";

export const posts = new Table("posts", { id: "integer" });

export class Database {
  constructor(urls, queue = "default") {
    Object.assign(this, { urls, queue, path: `${FOLDER}/${queue}.db` });
    this.writes = this.open();
    this.sqlite = new DatabaseSync(this.path);
    this.sqlite.exec(`PRAGMA busy_timeout = ${PATIENCE_MS}; PRAGMA journal_mode = WAL;
      CREATE TABLE posts (id BIGINT PRIMARY KEY, likes BIGINT DEFAULT 0, title TEXT, score REAL, image BLOB,
        at TEXT, tags TEXT, meta TEXT)`);
  }

  open(options) {
    return new Writes({ urls: this.urls, queue: this.queue, timeoutMs: PATIENCE_MS, ...options });
  }

  startWorker() {
    const flags = ["--database", `sqlite://${this.path}`, "--queue", this.queue, "--table", "posts", "--strict-keys"];
    const program = process.env.HOARD_WRITER_BIN ?? `${ROOT}/target/debug/hoard-writer`;
    return new Server(program, [...flags, "--nodes", ...this.urls], { env: {} });
  }

  /** Returns the first row, with integers as bigints. */
  get(query, ...values) {
    const statement = this.sqlite.prepare(query);
    statement.setReadBigInts(true);
    const row = statement.get(...values);
    return row && { ...row };
  }

  /** Returns a post after all acknowledged operations. */
  async written(id, columns = "likes") {
    await this.writes.waitUntilWritten({ timeoutMs: PATIENCE_MS });
    return this.get(`SELECT ${columns} FROM posts WHERE id = ?`, id);
  }
}
