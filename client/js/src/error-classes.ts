/** Errors of caches and queues. Each states the effect on data. Import them from `errors.ts`. */

/** Base of all errors of this package. Invalid arguments cause a `TypeError` or `RangeError` instead. */
export class CacheError extends Error {
  override readonly name: string = "CacheError";
}

/** The cluster did not confirm a request in time. */
export class Unavailable extends CacheError {
  override readonly name: "Unavailable" | "NotDone" | "InDoubt" = "Unavailable";
}

/** The request had no effect. It is safe to retry. */
export class NotDone extends Unavailable {
  override readonly name = "NotDone";
}

/** The write may have been executed, or may still be. */
export class InDoubt extends Unavailable {
  override readonly name = "InDoubt";
}

/** No effect: the server rejected the command. */
export class Refused extends CacheError {
  override readonly name: "Refused" | "PermissionDenied" | "Full" = "Refused";
}

/** No effect: the user may not use the command or the key. */
export class PermissionDenied extends Refused {
  override readonly name = "PermissionDenied";
}

/** An address is not the any-key port of a node, or does not accept the settings of its URL. */
export class WrongServer extends CacheError {
  override readonly name = "WrongServer";
}

/** The loader was not called: the cluster is unavailable, and too many other loaders are running. */
export class Overloaded extends CacheError {
  override readonly name = "Overloaded";
}

/** No effect: the bucket of the row is full, until a worker has written it. */
export class Full extends Refused {
  override readonly name = "Full";
}

/** A wait has timed out. The operations stay in the queue. */
export class NotWritten extends CacheError {
  override readonly name = "NotWritten";
}

/** The queue is written, except for `count` rows that the database has rejected, at any time. */
export class DeadLetters extends CacheError {
  override readonly name = "DeadLetters";

  constructor(readonly count: number) {
    super(`the queue has dead letters (${count}): see \`hoard queues dead-letters\``);
  }
}
