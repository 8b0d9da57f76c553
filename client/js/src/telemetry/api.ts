/**
 * Finds the global providers of OpenTelemetry, where all copies and 1.x releases of its API share them.
 *
 * Loading the optional API would affect applications that lack it: webpack warns of a `require` inside `try`, and Rollup
 * needs a plugin for it. Bundlers cannot follow `createRequire`, and `import()` is asynchronous.
 */
import type { ContextManager, MeterProvider, TracerProvider } from "@opentelemetry/api";

const REGISTRY = Symbol.for("opentelemetry.js.api.1");
/** The key of the active span in a context. */
export const SPAN_KEY = Symbol.for("OpenTelemetry Context Key SPAN");

interface Providers {
  context?: ContextManager;
  metrics?: MeterProvider;
  trace?: TracerProvider;
}

export function providers(): Providers {
  return (globalThis as { [REGISTRY]?: Providers })[REGISTRY] ?? {};
}

/** Runs work whose spans begin a new trace. It keeps the rest of the context, such as the baggage. */
export function outsideTrace<T>(work: () => T): T {
  const { context } = providers();
  return context ? context.with(context.active().deleteValue(SPAN_KEY), work) : work();
}
