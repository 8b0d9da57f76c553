/** The metrics of this process. Equal series add up, and a counter keeps the counts of collected objects. */
import type { Histogram, MeterProvider } from "@opentelemetry/api";
import { VERSION, detached, startTimer } from "../runtime.js";
import { providers } from "./api.js";

/** The API neither announces a new provider of meters, nor passes earlier instruments on to it. */
const PROVIDER_CHECK_MS = 1000;
/** The default buckets are for milliseconds. */
const BUCKETS_SECONDS = [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60];
/** Sets of labels per metric that outlive their objects. The SDK exports no more by default. */
const RETIRED_COUNT_MAX = 2000;

export type Labels = Record<string, string>;

export interface Series {
  /** With its unit, which only some exporters would append, but without `_total`. */
  name: string;
  description: string;
  labels: Labels;
}

export interface ObservedSeries extends Series {
  kind: "counter" | "gauge";
  read: () => number;
}

/** By the JSON text of the labels. */
type Totals = Map<string, number>;

interface Metric extends Pick<ObservedSeries, "kind" | "description"> {
  live: Set<ObservedSeries>;
  retired: Totals;
}

export class Meter {
  private readonly metrics = new Map<string, Metric>();
  private readonly histograms = new Map<string, Histogram>();
  private readonly owners = new FinalizationRegistry((series: ObservedSeries) => this.retire(series));
  private provider?: MeterProvider;

  constructor() {
    const timer = startTimer(PROVIDER_CHECK_MS, () => {
      this.followProvider();
      timer.refresh();
    });
  }

  /** Exports a series until its owner is collected. So `read` must not retain the owner. */
  observe(owner: object, series: ObservedSeries): void {
    const { name, kind, description } = series;
    this.followProvider();
    let metric = this.metrics.get(name);
    if (!metric) {
      metric = { kind, description, live: new Set(), retired: new Map() };
      this.metrics.set(name, metric);
      this.register(name, metric);
    }
    metric.live.add(series);
    this.owners.register(owner, series);
  }

  /** Adds a duration to a histogram. */
  record({ name, description, labels }: Series, durationMs: number): void {
    this.followProvider();
    const options = { description, unit: "s", advice: { explicitBucketBoundaries: BUCKETS_SECONDS } };
    const histogram = this.histograms.get(name) ?? this.meter()?.createHistogram(name, options);
    if (!histogram) return;
    this.histograms.set(name, histogram);
    // The SDK reads the clock, which would abort a prerender of Next.js.
    detached(() => histogram.record(durationMs / 1000, labels));
  }

  followProvider(): void {
    const provider = providers().metrics;
    if (provider === this.provider) return;
    this.provider = provider;
    this.histograms.clear();
    for (const [name, metric] of this.metrics) this.register(name, metric);
  }

  private meter() {
    return this.provider?.getMeter("scatterhoard", VERSION);
  }

  private register(name: string, { kind, description, live, retired }: Metric): void {
    const create = kind === "counter" ? "createObservableCounter" : "createObservableGauge";
    const instrument = this.meter()?.[create](name, { description });
    instrument?.addCallback((result) => {
      const totals = new Map(retired);
      for (const { labels, read } of live) add(totals, labels, read());
      for (const [labels, total] of totals) result.observe(total, JSON.parse(labels) as Labels);
    });
  }

  private retire(series: ObservedSeries): void {
    const { live, retired } = this.metrics.get(series.name)!;
    live.delete(series);
    // An SDK may repeat the last value of a gauge that is no longer observed.
    add(retired, series.labels, series.kind === "counter" ? series.read() : 0);
    if (retired.size > RETIRED_COUNT_MAX) retired.delete(JSON.stringify(series.labels));
  }
}

function add(totals: Totals, labels: Labels, value: number): void {
  const key = JSON.stringify(labels);
  totals.set(key, (totals.get(key) ?? 0) + value);
}
