/* global expect, jest, test */
jest.useFakeTimers();
const { Cache } = require("scatterhoard");

const open = () =>
  new Cache({ urls: process.env.SCATTERHOARD_URL, name: "jest", nearBytes: 1 << 20, timeoutMs: 90_000 });

test("values of both realms are cached", async () => {
  const cache = open();
  const value = {
    json: await new Response('{"list": [1]}').json(),
    at: new Date(),
    bytes: Buffer.of(1),
    map: new Map([[1, 2]]),
  };
  await cache.set("realms", value);
  expect(await cache.get("realms")).toEqual(value);
});

test("a caller that waits for another cache needs no fake timer", async () => {
  const loader = jest.fn(() => 1);
  await Promise.all([open(), open()].map((cache) => cache.getOrLoad("waiting", loader)));
  expect(loader).toHaveBeenCalledTimes(1);
});

test("fake timers expire the values of memory://", async () => {
  const cache = new Cache({ urls: "memory://", name: "jest" });
  await cache.set(1, "value");
  expect(await cache.get(1)).toBe("value");
  jest.advanceTimersByTime(600_000);
  expect(await cache.get(1)).toBeUndefined();
});
