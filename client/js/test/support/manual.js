/** The examples of the manual. */
import { readFileSync } from "node:fs";
import { ROOT } from "./servers.js";

const page = readFileSync(`${ROOT}/docs/library/javascript.md`, "utf8");
const blocks = Array.from(page.matchAll(/```js\n(.*?)```/gs), ([, code]) => code);

export const nextConfig = blocks.find((code) => code.startsWith("// next.config.js"));
export const programs = blocks.filter((code) => code !== nextConfig);
