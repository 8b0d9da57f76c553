import { within } from "./runtime.js";

/** Counts calls or background loads, so that `close` can wait for those that have started before it. */
export class RunningWork {
  private current = new Group();
  private earlier: Promise<unknown> = Promise.resolve();

  /** True if work is running that has started after the last wait began. */
  get hasLaterWork(): boolean {
    return this.current.count > 0;
  }

  add(work: Promise<unknown>): void {
    this.current.count++;
    work.then(this.current.onEnd, this.current.onEnd);
  }

  /** Does not wait for later work: a busy cache is never idle. */
  async waitForEarlier(deadline: number): Promise<void> {
    const ended = this.current.ended();
    this.current = new Group();
    this.earlier = this.earlier.then(() => within(ended, deadline));
    await this.earlier;
  }
}

class Group {
  count = 0;
  private resolve?: () => void;

  readonly onEnd = (): void => {
    if (--this.count === 0) this.resolve?.();
  };

  /** No work may be added afterwards. */
  async ended(): Promise<void> {
    if (this.count > 0) await new Promise<void>((resolve) => (this.resolve = resolve));
  }
}
