/**
 * Two generators of release 0.1.5, on a clock that stands still. The first keeps its worker id, and the second releases
 * it. `ids.json` has their ids, and the keys that they left.
 *
 * The arguments are a URL, and the milliseconds by which the clock is advanced.
 */
const [urls, laterMs] = process.argv.slice(2);
const OPTIONS = { urls, name: "café", leaseMs: 600_000, firstUse: "useAtOnce", timeoutMs: 90_000 };

// The package takes its clock when it is imported.
Date.now = () => 1_930_000_000_000 + Number(laterMs);
const { IdGenerator } = await import("scatterhoard");

export const held = new IdGenerator({ ...OPTIONS, preferred: 7 });
const released = new IdGenerator({ ...OPTIONS, preferred: 8 });
console.log([await held.next(), await held.next(), await released.next()].join(" "));
await released.close();
