/**
 * Single flight within a process. The first caller of a key owns its *flight*: it looks the key up, and then loads, or
 * waits for the process that does. Later callers follow that flight.
 */
import { NameMap } from "../name-map.js";
import { now, within } from "../runtime.js";
import type { Template } from "../values/template.js";

export type Outcome =
  /** Only callers that arrived before the tick `readAt` may use it. Others may know of a later write. */
  | { kind: "hit" | "loaded"; template: Template; readAt: number; isStale?: boolean }
  /** The same, and only callers that have asked for all names of the loader: any of them may be the cause. */
  | { kind: "failed"; error: unknown; names: string[]; readAt: number }
  /** The result cannot be copied, so each follower loads its own. */
  | { kind: "uncacheable" }
  /** The loader has failed, perhaps because of a signal of its caller. A follower takes over. */
  | { kind: "interrupted" }
  /** The owner has left, or is too slow. A follower takes over. */
  | { kind: "abandoned" }
  | { kind: "overdue" };

export class Flight {
  private outcome?: PromiseWithResolvers<Outcome>;

  /** Followers take over at the deadline, because a loader may hang. */
  constructor(
    readonly name: string,
    readonly deadline: number,
  ) {}

  get hasFollowers(): boolean {
    return this.outcome !== undefined;
  }

  /** Must be called before the flight ends. */
  async follow(deadline: number): Promise<Outcome> {
    this.outcome ??= Promise.withResolvers();
    return (await within(this.outcome.promise, Math.min(deadline, this.deadline))) ?? { kind: "overdue" };
  }

  end(outcome: Outcome): void {
    this.outcome?.resolve(outcome);
  }
}

export class Flights {
  private readonly flights = new NameMap<Flight>();
  private ticks = 0;

  /** Orders events exactly, unlike a clock. */
  tick(): number {
    return ++this.ticks;
  }

  find(name: string): Flight | undefined {
    const flight = this.flights.get(name);
    return flight && now() < flight.deadline ? flight : undefined;
  }

  start(name: string, deadline: number): Flight {
    const flight = new Flight(name, deadline);
    this.flights.set(name, flight);
    return flight;
  }

  end(flight: Flight, outcome: Outcome): void {
    if (this.flights.get(flight.name) === flight) this.flights.delete(flight.name);
    flight.end(outcome);
  }

  /** Lets later callers start new flights: after a write, they could not use the results of these. */
  detach(names: Iterable<string> = this.flights.keys()): void {
    for (const name of names) this.flights.delete(name);
  }
}
