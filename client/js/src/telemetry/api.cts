/**
 * Loads the optional API of OpenTelemetry. This file is CommonJS in both builds: bundlers include a package that is
 * required inside `try`, and accept its absence. They cannot follow `createRequire`, and `import()` is asynchronous.
 */
import type * as OpenTelemetry from "@opentelemetry/api";

export type Api = typeof OpenTelemetry;

export function loadApi(): Api {
  try {
    // eslint-disable-next-line @typescript-eslint/no-require-imports
    return require("@opentelemetry/api") as Api;
  } catch (cause) {
    throw new Error("metrics and spans need the package @opentelemetry/api; install it", { cause });
  }
}
