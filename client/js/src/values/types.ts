/**
 * The types that a value may contain.
 *
 * The body of a stored value is plain MessagePack, which other languages can read. *Annotations* restore what it
 * cannot express. They are a flat MessagePack array of pairs: the number of a value in the order of writing, as the
 * distance from the previous pair, and the name of its type. A custom type has a number of its own, before that of
 * its encoded form, and `CUSTOM_PREFIX` before its name.
 */

/** Stores the instances of a class as data. The cache trusts `decode` to restore them. */
export interface CustomType {
  is(value: object): boolean;
  /* eslint-disable @typescript-eslint/no-explicit-any -- Each entry of `types` has its own class and encoded form. */
  encode(value: any): unknown;
  /** Runs at each read. An exception makes the read a miss. */
  decode(data: any): unknown;
  /* eslint-enable @typescript-eslint/no-explicit-any */
}

export type CustomTypes = ReadonlyMap<string, CustomType>;

export interface Packed {
  body: Buffer;
  annotations?: Buffer;
}

export const CUSTOM_PREFIX = "+";
/** Before compression. It is also the default limit of the nodes. */
export const VALUE_BYTES_MAX = 64 << 20;
/** Protects the stack. */
export const DEPTH_MAX = 512;
/** The type of the MessagePack extension for timestamps, which is -1. */
export const TIMESTAMP_TYPE = 0xff;

export type ViewClass = new (buffer: ArrayBufferLike) => ArrayBufferView;

export const TYPED_ARRAYS = new Map<string, ViewClass>(
  Object.entries({
    Int8Array,
    Uint8Array,
    Uint8ClampedArray,
    Int16Array,
    Uint16Array,
    Int32Array,
    Uint32Array,
    Float32Array,
    Float64Array,
    BigInt64Array,
    BigUint64Array,
  }),
);

/** Returns the name of the built-in class that an object is a direct instance of, in any realm. */
export function builtinClassOf(value: object): string | undefined {
  const prototype = Object.getPrototypeOf(value) as object | null;
  if (prototype === Object.prototype || prototype === null) return "Object";
  if (prototype === Array.prototype) return "Array";
  if (prototype === Buffer.prototype) return "Buffer";
  // Fake timers replace `Date` by a subclass.
  if (prototype === Date.prototype) return "Date";
  const { constructor } = prototype;
  if (typeof constructor !== "function" || constructor.prototype !== prototype) return undefined;
  return Function.prototype.toString.call(constructor).endsWith("{ [native code] }") ? constructor.name : undefined;
}
