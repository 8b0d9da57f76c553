/** The names whose last loaded value could not be stored. Waiting for their loads would only put callers in a queue. */
import { NameMap } from "../name-map.js";
import { now } from "../runtime.js";

const KEPT_MS = 60_000;
/** Then the oldest is forgotten. */
const NAMES_COUNT_MAX = 1024;

/** The followers of a flight can still share a value that the cluster or a time to live of 0 has rejected. */
type Reason = "uncacheable" | "rejected";

export class Unstorable {
  private readonly entries = new NameMap<{ reason: Reason; endsAt: number }>();

  reasonOf(name: string): Reason | undefined {
    const entry = this.entries.get(name);
    return entry && now() < entry.endsAt ? entry.reason : undefined;
  }

  add(name: string, reason: Reason): void {
    this.entries.delete(name);
    this.entries.set(name, { reason, endsAt: now() + KEPT_MS });
    if (this.entries.size > NAMES_COUNT_MAX) this.entries.delete(this.entries.keys().next().value!);
  }

  forget(name: string): void {
    this.entries.delete(name);
  }
}
