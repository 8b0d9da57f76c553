/** The examples of the manual. */
import { readFileSync } from "node:fs";
import { ROOT } from "./servers.js";

function blocksOf(page) {
  const text = readFileSync(`${ROOT}/docs/library/${page}.md`, "utf8");
  return Array.from(text.matchAll(/```(?:js|python)\n(.*?)```/gs), ([, code]) => code);
}

/** Returns the example whose first line names this file. */
export const exampleOf = (page, file) => blocksOf(page).find((code) => code.split("\n")[0].endsWith(` ${file}`));
export const programs = blocksOf("javascript");
