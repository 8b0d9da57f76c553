import { CacheError } from "../errors.js";
import { shared } from "../runtime.js";

class IdErrorClass extends CacheError {
  override readonly name = "IdError";

  constructor(
    readonly code: "NoNumber" | "ClockBack" | "AllTaken" | "NotInEpoch",
    message: string,
  ) {
    super(message);
  }
}

/** No id was issued. After `NoNumber` and `ClockBack`, retry later. */
export const IdError = shared("IdError", () => IdErrorClass);
export type IdError = IdErrorClass;
