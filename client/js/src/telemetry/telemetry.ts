/**
 * The metrics and spans of one cache or queue, through the global providers of OpenTelemetry. Spans have no values and
 * no messages of errors. No exported type may name the API, because applications may lack it.
 */
import type { Attributes, SpanKind, SpanStatusCode } from "@opentelemetry/api";
import { CacheError } from "../errors.js";
import { typeOf } from "../log.js";
import { VERSION, detached, shared } from "../runtime.js";
import { SPAN_KEY, providers } from "./api.js";
import { Meter } from "./meter.js";

/** A key may have hundreds of kilobytes. */
const KEY_BYTES_MAX = 256;
const INTERNAL: SpanKind.INTERNAL = 0;
const CLIENT: SpanKind.CLIENT = 2;
const ERROR: SpanStatusCode.ERROR = 2;

export interface TelemetryOptions {
  /** Exports metrics to the global provider of OpenTelemetry. Default: false. */
  metrics?: boolean;
  /** Creates spans for loads and requests, with the global provider of OpenTelemetry. Default: false. */
  spans?: boolean;
  /** Adds the key to the spans, or the first of several. Default: false. */
  spanKeys?: boolean;
}

export const TELEMETRY_OPTIONS = ["metrics", "spans", "spanKeys"] as const;

export class Telemetry {
  /** Present with the option `metrics`. */
  readonly meter?: Meter;
  private readonly hasSpans: boolean;
  private readonly hasKeys: boolean;

  /** Each span gets the attributes. */
  constructor(
    options: TelemetryOptions,
    private readonly attributes: Record<string, string>,
  ) {
    for (const option of TELEMETRY_OPTIONS) {
      if (typeof (options[option] ?? false) !== "boolean") throw new TypeError(`${option} must be true or false`);
    }
    if (options.metrics) this.meter = shared("meter", () => new Meter());
    this.hasSpans = options.spans ?? false;
    this.hasKeys = options.spanKeys ?? false;
  }

  /** Runs a loader in a span. See `keys.ts` for names. */
  load<T>(names: readonly string[], loader: () => Promise<T>): Promise<T> {
    if (!this.hasSpans) return loader();
    return this.trace("scatterhoard.load", INTERNAL, this.attributesOf(names), loader);
  }

  /** Runs a periodic refresh in a span, so that its load and its fill are one trace. */
  refresh<T>(names: readonly string[], reload: () => Promise<T>): Promise<T> {
    if (!this.hasSpans) return reload();
    return this.trace("scatterhoard.refresh", INTERNAL, this.attributesOf(names), reload);
  }

  /**
   * Runs a request in a span. It has also failed if it returns a `CacheError`, or a list with one. For a read, `isHit`
   * returns true if it has found all its keys.
   */
  request<T>(
    operation: string,
    names: readonly string[],
    send: () => Promise<T>,
    isHit?: (result: T) => boolean,
  ): Promise<T> {
    this.meter?.followProvider();
    if (!this.hasSpans) return send();
    const attributes = { ...this.attributesOf(names), "db.system.name": "redis", "db.operation.name": operation };
    return this.trace("scatterhoard.request", CLIENT, attributes, send, isHit);
  }

  private attributesOf(names: readonly string[]): Attributes {
    const attributes: Attributes = { ...this.attributes, "scatterhoard.keys_count": names.length };
    const key = this.hasKeys ? names[0]?.slice(0, KEY_BYTES_MAX) : undefined;
    if (key !== undefined) attributes["scatterhoard.key"] = Buffer.from(key, "latin1").toString();
    return attributes;
  }

  private async trace<T>(
    name: string,
    kind: SpanKind,
    attributes: Attributes,
    work: () => Promise<T>,
    isHit?: (result: T) => boolean,
  ): Promise<T> {
    const { context, trace } = providers();
    if (!trace) return work();
    const parent = context?.active();
    // The SDK uses the clock and random numbers, which would abort a prerender of Next.js.
    const span = detached(() => trace.getTracer("scatterhoard", VERSION).startSpan(name, { kind, attributes }, parent));
    const fail = (error: unknown) => span.setAttribute("error.type", typeOf(error)).setStatus({ code: ERROR });
    try {
      const result = await (context && parent ? context.with(parent.setValue(SPAN_KEY, span), work) : work());
      const error = [result].flat().find((reply) => reply instanceof CacheError);
      if (error) fail(error);
      if (isHit) span.setAttribute("cache.hit", isHit(result));
      return result;
    } catch (error) {
      fail(error);
      throw error;
    } finally {
      detached(() => span.end());
    }
  }
}
