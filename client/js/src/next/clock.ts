/** Converts between the clock of Next.js and that of the server. Entries store the latter, so skew does not matter. */

/** Returns the Unix milliseconds that Next.js compares with the times of entries. */
export function localTime(): number {
  return performance.timeOrigin + performance.now();
}

/** The server has read its clock at some time during a round trip. Both conversions err towards the past. */
export class ServerClock {
  private offsetMsMin = 0;
  private offsetMsMax = 0;

  /** Must be called when the reply arrives. */
  observe(serverUs: number, roundTripMs: number): void {
    this.offsetMsMin = serverUs / 1000 - localTime();
    this.offsetMsMax = this.offsetMsMin + roundTripMs;
  }

  toServer(localMs: number): number {
    return Math.floor((localMs + this.offsetMsMin) * 1000);
  }

  toLocal(serverUs: number): number {
    return serverUs / 1000 - this.offsetMsMax;
  }
}
