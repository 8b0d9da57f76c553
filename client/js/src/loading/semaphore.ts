import { startTimer } from "../runtime.js";

type Release = () => void;

/** Limits concurrent work. Waiting callers get their permits in the order of arrival. */
export class Semaphore {
  private readonly waiting = new Set<() => void>();
  /** A new iterator would pass all deleted entries, which makes a long queue quadratic. This one must never end. */
  private readonly turns = this.waiting.values();
  private readonly holders = new Set<Release>();

  /** Work loses its permit after `holdMs`, because it may never end. */
  constructor(
    private readonly permitsCount: number,
    private readonly holdMs: number,
  ) {}

  /** Returns the function that releases the permit, or nothing if none is free. */
  tryAcquire(): Release | undefined {
    if (this.holders.size >= this.permitsCount) return undefined;
    const release = () => {
      timer.close();
      if (this.holders.delete(release) && this.waiting.size > 0) this.turns.next().value?.();
    };
    const timer = startTimer(this.holdMs, release);
    this.holders.add(release);
    return release;
  }

  /** Like `tryAcquire`, but waits for up to this time. */
  acquire(waitMs: number): Promise<Release | undefined> {
    return new Promise((resolve) => {
      const release = this.tryAcquire();
      if (release) return resolve(release);
      const finish = () => {
        this.waiting.delete(finish);
        timer.close();
        resolve(this.tryAcquire());
      };
      const timer = startTimer(waitMs, finish);
      this.waiting.add(finish);
    });
  }
}
