import { now, startTimer } from "../runtime.js";

/** Limits concurrent work. Waiting callers get their permits in the order of arrival. */
export class Semaphore {
  private readonly waiting = new Set<() => void>();

  constructor(private freeCount: number) {}

  tryAcquire(): boolean {
    if (this.freeCount < 1) return false;
    this.freeCount--;
    return true;
  }

  /** Returns false at the deadline. */
  acquire(deadline: number): Promise<boolean> {
    return new Promise((resolve) => {
      if (this.tryAcquire()) return resolve(true);
      const finish = (isAcquired = true) => {
        this.waiting.delete(finish);
        timer.close();
        resolve(isAcquired);
      };
      const timer = startTimer(deadline - now(), () => finish(false));
      this.waiting.add(finish);
    });
  }

  release(): void {
    const [next] = this.waiting;
    if (next) next();
    else this.freeCount++;
  }
}
