/** An id has 41 bits of milliseconds since an epoch, 10 bits of worker id and 12 bits of sequence. */
import { checkText, reject, toInteger } from "../writes/sql-values.js";

export const TIME_COUNT = 2 ** 41;
export const WORKER_IDS_COUNT = 1 << 10;
export const SEQUENCE_COUNT = 1 << 12;
/** 2024-01-01T00:00:00Z: ids last until September 2093. */
export const DEFAULT_EPOCH_MS = 1_704_067_200_000;

export interface IdParts {
  unixMillis: number;
  /** The worker id. */
  number: number;
  sequence: number;
}

export function composeId(time: number, workerId: number, sequence: number): bigint {
  return (BigInt(time) << 22n) | BigInt(workerId * SEQUENCE_COUNT + sequence);
}

/** Splits an id, or its digits, into its parts. */
export function parseId(id: bigint | string, epochMs = DEFAULT_EPOCH_MS): IdParts {
  const bits = checkId(id);
  const rest = Number(BigInt.asUintN(22, bits));
  return { unixMillis: epochMs + Number(bits >> 22n), number: rest >> 12, sequence: rest % SEQUENCE_COUNT };
}

/** Returns a text like `feed_0394718221504020480`. Such texts are ordered like their ids. */
export function withPrefix(id: bigint | string, prefix: string): string {
  return `${checkText(prefix, "the prefix")}_${String(checkId(id)).padStart(19, "0")}`;
}

/** Parses a text of `withPrefix`, or throws a `TypeError`. */
export function fromPrefixed(text: string, prefix: string): bigint {
  if (!checkText(text, "an id").startsWith(`${prefix}_`)) reject("an id", `a text that starts with ${prefix}_`, text);
  return checkId(text.slice(prefix.length + 1));
}

function checkId(id: unknown): bigint {
  const bits = /^\d+$/.test(String(id)) ? toInteger(id) : undefined;
  return bits ?? reject("an id", "a bigint or digits from 0 to 9223372036854775807", id);
}
