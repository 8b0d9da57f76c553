import { readFileSync } from "node:fs";

/** Returns a text of the test, or `null`. It throws if the process has no source. */
export function read(name) {
  return JSON.parse(readFileSync(/* turbopackIgnore: true */ process.env.SOURCE, "utf8"))[name] ?? null;
}
