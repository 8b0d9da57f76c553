/** The error classes of the first copy of this package in a process, so that `instanceof` works between copies. */
import * as classes from "./error-classes.js";
import { shared } from "./runtime.js";

export const {
  CacheError,
  Unavailable,
  NotDone,
  InDoubt,
  Refused,
  PermissionDenied,
  WrongServer,
  Overloaded,
  Full,
  NotWritten,
  DeadLetters,
} = shared("errors", () => classes);

export type CacheError = classes.CacheError;
export type Unavailable = classes.Unavailable;
export type NotDone = classes.NotDone;
export type InDoubt = classes.InDoubt;
export type Refused = classes.Refused;
export type PermissionDenied = classes.PermissionDenied;
export type WrongServer = classes.WrongServer;
export type Overloaded = classes.Overloaded;
export type Full = classes.Full;
export type NotWritten = classes.NotWritten;
export type DeadLetters = classes.DeadLetters;
