import { within } from "./runtime.js";

/** Counts the calls and background loads of a cache, so that `close` can wait for them. */
export class RunningWork {
  private count = 0;
  private idle?: PromiseWithResolvers<void>;

  add(work: Promise<unknown>): void {
    this.count++;
    work.then(this.onEnd, this.onEnd);
  }

  async waitUntilIdle(deadline: number): Promise<void> {
    if (this.count > 0) await within((this.idle ??= Promise.withResolvers()).promise, deadline);
  }

  private readonly onEnd = (): void => {
    if (--this.count > 0) return;
    this.idle?.resolve();
    this.idle = undefined;
  };
}
