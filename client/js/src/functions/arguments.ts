/** The arguments of a cached function: those that it must not get, and the copies for its refreshes. */
import { pack } from "../values/pack.js";
import { copyOf } from "../values/template.js";
import type { CustomTypes } from "../values/types.js";
import { unpack } from "../values/unpack.js";

/**
 * `length` ends before the first default or rest parameter, so only the source can tell if it is the maximum. The
 * arguments of a function without parameters can only be meant for its key.
 */
export function argumentsCountMaxOf(original: { length: number }): number {
  const source = Function.prototype.toString.call(original).replace(/\/\*.*?\*\//gs, "");
  const [parameters = ""] = source.split(/\)|=>/, 1);
  const isOpen = /[=./]/.test(parameters) || /\barguments\b|\[native code]/.test(source);
  return isOpen || original.length === 0 ? Infinity : original.length;
}

/** Returns true for the arguments that `map` and `forEach` pass: an item, its index, and the array. */
export function isIteration(args: unknown[]): boolean {
  if (args.length !== 3) return false;
  const [item, index, list] = args;
  return Array.isArray(list) && typeof index === "number" && index in list && list[index] === item;
}

/** Makes `f(1, undefined)` the same call as `f(1)`, also for the function. */
export function trimUndefined(args: unknown[]): void {
  while (args.length > 0 && args.at(-1) === undefined) args.pop();
}

/**
 * Returns a function that creates the arguments of a refresh: new copies of the data that the key needs. The others
 * stay as they are, because a copy of a source would never change. So do objects that cannot be copied.
 */
export function snapshotOf(args: unknown[], types: CustomTypes, hasSameKey: (args: unknown[]) => boolean) {
  const getters = args.map((argument, index) => {
    if (typeof argument !== "object" || hasSameKey(args.with(index, undefined))) return () => argument;
    try {
      const template = unpack(pack(argument, types), types);
      return () => copyOf(template);
    } catch {
      return () => argument;
    }
  });
  return (): unknown[] => getters.map((get) => get());
}
