import suite from "@keyv/test-suite";
import { Keyv } from "keyv";
import { KeyvScatterhoard } from "scatterhoard";
import * as vitest from "vitest";

suite(
  vitest,
  Keyv,
  () => new KeyvScatterhoard({ urls: process.env.SCATTERHOARD_URL, name: "suite", nearBytes: 1 << 20 }),
);
