/** The metrics of a queue, with the names of the Rust library. */
import { CacheError, InDoubt } from "../errors.js";
import { now, shared } from "../runtime.js";
import type { Meter } from "../telemetry/meter.js";

export class QueueMetrics {
  private readonly counts = { accepted: 0, in_doubt: 0, failed: 0 };

  private constructor(
    private readonly meter: Meter,
    private readonly queue: string,
  ) {
    const series = { name: "scatterhoard.queue.operations", kind: "counter", description: "Calls of Writes" } as const;
    for (const outcome of ["accepted", "in_doubt", "failed"] as const) {
      meter.observe(this, { ...series, labels: { queue, outcome }, read: () => this.counts[outcome] });
    }
  }

  /** Shared, because a program may create a `Writes` for each request. */
  static of(meter: Meter, queue: string): QueueMetrics {
    return shared(`metrics of ${queue}`, () => new QueueMetrics(meter, queue));
  }

  async measure(write: Promise<unknown>): Promise<void> {
    const startedAt = now();
    try {
      await write;
      this.counts.accepted++;
    } catch (error) {
      // An aborted operation is in doubt, too.
      this.counts[error instanceof CacheError && !(error instanceof InDoubt) ? "failed" : "in_doubt"]++;
      throw error;
    } finally {
      const series = {
        name: "scatterhoard.queue.write_duration_seconds",
        description: "Duration of the calls of Writes",
      };
      this.meter.record({ ...series, labels: { queue: this.queue } }, now() - startedAt);
    }
  }
}
