/** fast-check with a fixed seed, so that each run tests the same cases. `HOARD_TEST_SEED` selects another one. */
import assert from "node:assert/strict";
import { configureGlobal } from "fast-check";

const seed = Number(process.env.HOARD_TEST_SEED ?? 1);
assert.ok(Number.isSafeInteger(seed), "HOARD_TEST_SEED must be an integer");
configureGlobal({ seed });
console.log(`to repeat these property tests: HOARD_TEST_SEED=${seed} scripts/test js`);

export * from "fast-check";
