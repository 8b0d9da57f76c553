import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { test } from "node:test";
import vm from "node:vm";
import * as fc from "./support/properties.js";
import { decode, encode, stamped } from "../dist/esm/values/format.js";
import { copyOf } from "../dist/esm/values/template.js";
import { Money, TYPES, anyValue, show } from "./support/values.js";

const types = new Map(Object.entries(TYPES));
const roundTrip = (value) => copyOf(decode(encode(value, types), types));

test("any value comes back as it was, also with a stamp", () => {
  const property = fc.property(anyValue, (value) => {
    assert.equal(show(roundTrip(value)), show(value));
    assert.equal(show(copyOf(decode(stamped(encode(value, types), []), types))), show(value));
  });
  fc.assert(property, { numRuns: 1000 });
});

test("values at the limits of the format come back as they were", () => {
  const powers = [5n, 7n, 8n, 15n, 16n, 31n, 32n, 53n, 63n, 64n].map((bits) => 2n ** bits);
  const integers = powers.flatMap((it) => [it - 1n, it, -it, -it - 1n]);
  const lengths = [0, 15, 16, 31, 32, 255, 256, 2044, 2045, 65_535, 65_536];
  const values = [
    integers,
    integers.map(Number),
    [NaN, -0, undefined, "\ufeffa", new Date(-1), new Date(8.64e15)],
    ...lengths.flatMap((it) => ["a".repeat(it), randomBytes(it), new Array(it).fill(1), { ...new Array(it).fill(1) }]),
    JSON.parse('{"__proto__": {"isAdmin": true}, "constructor": 1, "toJSON": 2}'),
    [new Uint8Array(400_000), new Uint16Array([1, 2, 3]).subarray(1), new ArrayBuffer(3)],
    new Map([[new Money(1n), new Money(new Set([new Money(undefined)]))]]),
  ];
  for (const value of values) assert.deepEqual(roundTrip(value), value);
});

test("values of another realm are cached", () => {
  const source = "({ list: [new Date(5), new Map([[1, {}]]), new Set([2]), new Uint8Array(2)] })";
  assert.deepEqual(roundTrip(vm.runInNewContext(source)), vm.runInThisContext(source));
});

test("a value that would lose data is rejected", () => {
  const cycle = {};
  cycle.self = cycle;
  const values = [
    cycle,
    () => 1,
    Symbol(),
    "\ud800",
    { "\ud800": 1 },
    { [Symbol()]: 1 },
    { toJSON: () => 1 },
    {
      get lazy() {
        return 1;
      },
    },
    Object.defineProperty({}, "hidden", { value: 1 }),
    Object.create({ inherited: 1 }),
    Object.create(Object.create(null)),
    new Array(2),
    new Proxy({}, {}),
    new Response(),
    new Error(),
    new String("a"),
    Promise.resolve(),
    /a/,
    ...[Object, Array, Map, Date, Uint8Array].map((Base) => new (class extends Base {})()),
    ...[[], new Array(1), new Map(), new Date(), Buffer.of(1)].map((it) => Object.assign(it, { count: 1 })),
  ];
  for (const value of values) assert.throws(() => encode([value], types), /it contains/, show(value));
});

test("a copy shares nothing with other copies", () => {
  const value = {
    date: new Date(1),
    map: new Map([[1, []]]),
    bytes: Buffer.of(1),
    view: Int8Array.of(1),
    money: new Money([]),
  };
  const template = decode(encode(value, types), types);
  const copy = copyOf(template);
  copy.date.setTime(2);
  copy.map.get(1).push(2);
  copy.money.cents.push(2);
  copy.bytes[0] = copy.view[0] = 2;
  assert.deepEqual(copyOf(template), value);
});

test("a cycle is rejected before its data is encoded again", (t) => {
  const money = { ...TYPES.money, encode: t.mock.fn(TYPES.money.encode) };
  const shop = { balance: new Money(1) };
  shop.owner = { shop };
  assert.throws(() => encode(shop, new Map([["money", money]])), /cycle/);
  assert.equal(money.encode.mock.callCount(), 1);
  const twice = [[]];
  assert.deepEqual(roundTrip([[twice], twice, [twice]]), [[twice], twice, [twice]]);
});
