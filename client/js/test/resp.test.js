import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "./support/properties.js";
import { Malformed, ReplyReader } from "../dist/esm/connection/resp.js";

const { reply } = fc.letrec((tie) => ({
  reply: fc.oneof(
    { maxDepth: 3 },
    fc.constant(null),
    fc.maxSafeInteger(),
    fc.string(),
    fc.uint8Array().map((it) => Buffer.from(it)),
    fc.array(tie("reply")),
  ),
}));
const messages = fc.array(
  fc.oneof(
    reply,
    fc.array(reply).map((pushed) => ({ pushed })),
  ),
);
const chunkSizes = fc.array(fc.integer({ min: 1, max: 40 }), { minLength: 1 });

function wireOf(message) {
  if (message === null) return "_\r\n";
  if (message.pushed) return `>${wireOf(message.pushed).slice(1)}`;
  if (Array.isArray(message)) return `*${message.length}\r\n${message.map(wireOf).join("")}`;
  if (Buffer.isBuffer(message)) return `$${message.length}\r\n${message.toString("latin1")}\r\n`;
  return `${typeof message === "number" ? ":" : "+"}${message}\r\n`;
}

function read(wire, sizes = [Infinity]) {
  const seen = [];
  const reader = new ReplyReader(
    (it) => seen.push(it),
    (pushed) => seen.push({ pushed }),
  );
  try {
    for (let offset = 0, turn = 0; offset < wire.length; turn++) {
      reader.feed(Buffer.from(wire.slice(offset, (offset += sizes[turn % sizes.length])), "latin1"));
    }
  } catch (error) {
    if (!(error instanceof Malformed)) throw error;
    seen.push(Malformed);
  }
  return seen;
}

test("replies and pushes keep their order in any chunks", () => {
  const property = fc.property(messages, chunkSizes, (sent, sizes) => {
    assert.deepEqual(read(sent.map(wireOf).join(""), sizes), sent);
  });
  fc.assert(property, { numRuns: 500 });
});

test("damaged input has the same result in any chunks, and causes no other error than Malformed", () => {
  const damages = fc.array(fc.tuple(fc.nat(), fc.string({ unit: fc.constantFrom(..."$=:*>%+_-\r\n0199\xff") })));
  const property = fc.property(messages, damages, chunkSizes, (sent, edits, sizes) => {
    const characters = [...sent.map(wireOf).join("")];
    for (const [position, text] of edits) characters[position % (characters.length + 1)] = text;
    assert.deepEqual(read(characters.join(""), sizes), read(characters.join("")));
  });
  fc.assert(property, { numRuns: 2000 });
});

test("other protocols and unbounded replies are malformed", () => {
  for (const wire of ["HTTP/1.1", "*1\r\n".repeat(100), "$99999999999\r\n", "+".repeat(2 << 20)]) {
    assert.deepEqual(read(wire), [Malformed]);
  }
});

test("a token keeps all its digits, and errors state their effect", () => {
  const [token, ...errors] = read(":18446744073709551615\r\n-INDOUBT a\r\n-TRYAGAIN a\r\n-NOPERM a\r\n-OOM a\r\n");
  assert.equal(token, "18446744073709551615");
  assert.deepEqual(
    errors.map((it) => it.name),
    ["InDoubt", "NotDone", "PermissionDenied", "Refused"],
  );
});
