import assert from "node:assert/strict";
import { after, test } from "node:test";
import { run } from "./support/caches.js";
import { Database } from "./support/database.js";
import { programs } from "./support/manual.js";
import { Node, PATIENCE_MS } from "./support/servers.js";

const node = await new Node(0).ready();
const database = new Database([`${node.url}/0`]);
const worker = database.startWorker();
after(() => Promise.all([node.kill(), worker.kill()]));

test("the examples of the manual print what their comments say", async () => {
  assert.equal(programs.length, 5);
  const withKeyv5 = programs.map((it) => it.replace('from "keyv"', 'from "keyv5"'));
  for (const program of new Set([...programs, ...withKeyv5])) {
    const code = program.replace('"redis://127.0.0.1:8001/0"', `"${node.url}/0", timeoutMs: ${PATIENCE_MS}`);
    assert.doesNotMatch(code, /:8001/);
    const [, printed = ""] = /console\.log.* \/\/ (.*)/.exec(code) ?? [];
    assert.equal(await run(process.execPath, ["--input-type=module", "-e", code]), printed);
  }
  assert.deepEqual(database.get("SELECT id, title, likes FROM posts"), { id: 17n, title: "Tea", likes: 1n });
});
