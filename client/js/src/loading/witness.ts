import { createHash } from "node:crypto";
import type { Lookup } from "../levels.js";

/**
 * The entry that the first call of a refreshed key has read or stored, or else its last refresh.
 *
 * With the option `key`, the arguments have more data than the key, which an invalidation outdates. Any other entry may
 * follow one, so it ends the refreshes. The next call starts them again.
 */
export class Witness {
  private digest?: string;

  record(stored: Buffer): void {
    this.digest = digestOf(stored);
  }

  refutes(lookup: Lookup): boolean {
    if (lookup.kind !== "hit") return lookup.kind === "miss" || lookup.kind === "unreadable";
    return lookup.stored !== undefined && digestOf(lookup.stored) !== this.digest;
  }
}

function digestOf(stored: Buffer): string {
  return createHash("sha256").update(stored).digest("base64");
}
