import suite from "@keyv/test-suite";
// The suite is for Keyv 5. package.json overrides its peer range, so that the other tests can have Keyv 6.
import { Keyv } from "keyv5";
import { KeyvScatterhoard } from "scatterhoard";
import * as vitest from "vitest";

suite(
  vitest,
  Keyv,
  () => new KeyvScatterhoard({ urls: process.env.SCATTERHOARD_URL, name: "suite", nearBytes: 1 << 20 }),
);
