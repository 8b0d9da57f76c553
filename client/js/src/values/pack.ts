/** Encodes a value, or rejects it if a reader would get it changed. General packages for MessagePack convert instead. */
import { isDeepStrictEqual, types } from "node:util";
import { CustomValue, type Template } from "./template.js";
import {
  CUSTOM_PREFIX,
  type CustomType,
  type CustomTypes,
  DEPTH_MAX,
  type Packed,
  TYPED_ARRAYS,
  builtinClassOf,
} from "./types.js";
import { Writer } from "./writer.js";

/** Throws a `TypeError` with the reason, or the error of a custom type. */
export function pack(value: unknown, customTypes: CustomTypes): Packed {
  const packer = new Packer(customTypes);
  packer.write(value, 0);
  const { writer, annotations } = packer;
  return { body: writer.finish(), annotations: annotations.length > 0 ? pack(annotations, new Map()).body : undefined };
}

/** Like `pack` for the value of a template. It runs no code of the application. */
export function packTemplate(template: Template, customTypes: CustomTypes): Packed {
  const encode = (value: CustomValue) => value.data;
  const wrapped = Array.from(customTypes, ([name, type]): [string, CustomType] => {
    return [
      name,
      { is: (value) => value instanceof CustomValue && value.type === type, encode, decode: () => undefined },
    ];
  });
  return pack(template, new Map(wrapped));
}

class Packer {
  readonly writer = new Writer();
  readonly annotations: (number | string)[] = [];
  /** The number of values since the last annotation. */
  private distance = 0;
  /** The last object at each depth, from 1. Those above the current one contain it. */
  private readonly path: unknown[] = [undefined];

  constructor(private readonly customTypes: CustomTypes) {}

  write(value: unknown, depth: number): void {
    this.distance++;
    switch (typeof value) {
      case "string":
        if (!value.isWellFormed()) reject("a string with a lone surrogate");
        return this.writer.text(value);
      case "number":
        return Number.isSafeInteger(value) && !Object.is(value, -0)
          ? this.writer.integer(value)
          : this.writer.float(value);
      case "boolean":
        return this.writer.boolean(value);
      case "bigint":
        return this.writeBigInt(value);
      case "undefined":
        this.annotate("undefined");
        return this.writer.nil();
      case "object":
        return value === null ? this.writer.nil() : this.writeObject(value, depth + 1);
      default:
        reject(`a ${typeof value}`);
    }
  }

  private annotate(type: string): void {
    this.annotations.push(this.distance, type);
    this.distance = 0;
  }

  private writeBigInt(value: bigint): void {
    const has64Bits = -(2n ** 63n) <= value && value < 2n ** 64n;
    if (!has64Bits || Number.isSafeInteger(Number(value))) this.annotate("bigint");
    if (has64Bits) this.writer.integer64(value);
    else this.writer.text(String(value));
  }

  private writeObject(value: object, depth: number): void {
    if (depth > DEPTH_MAX) reject(`more than ${DEPTH_MAX} levels`);
    if (this.path.lastIndexOf(value, depth - 1) >= 0) reject("a cycle");
    this.path[depth] = value;
    for (const [name, type] of this.customTypes) {
      if (!type.is(value)) continue;
      this.annotate(CUSTOM_PREFIX + name);
      return this.write(type.encode(value), depth);
    }
    if (types.isProxy(value)) reject("a Proxy");
    const name = builtinClassOf(value) ?? "";
    if (name === "Object") return this.writeRecord(value, depth);
    if (name === "Array" && Array.isArray(value)) return this.writeArray(value, depth);
    if (types.isTypedArray(value) && (name === "Buffer" || TYPED_ARRAYS.has(name))) return this.writeView(value, name);
    if (name === "Date" && types.isDate(value)) this.writeDate(value);
    else if (name === "Map" && types.isMap(value)) this.writeMap(value, depth);
    else if (name === "Set" && types.isSet(value)) this.writeSet(value, depth);
    else if (name === "ArrayBuffer" && types.isArrayBuffer(value)) this.writeView(new Uint8Array(value), name);
    else reject(`an instance of ${value.constructor?.name || "a class"}, which is not in \`types\``);
    // The dates of fake timers have their own `constructor`.
    if (Reflect.ownKeys(value).some((key) => key !== "constructor")) reject(`a ${name} with properties`);
  }

  private writeRecord(record: object, depth: number): void {
    if (Object.getPrototypeOf(record) === null) this.annotate("bare");
    const keys = Reflect.ownKeys(record);
    this.writer.mapHeader(keys.length);
    for (const key of keys) {
      const property = Object.getOwnPropertyDescriptor(record, key);
      if (!property?.enumerable || !("value" in property)) reject("a getter, or a property that is not enumerable");
      this.write(key, depth);
      this.write(property.value, depth);
    }
  }

  private writeArray(array: unknown[], depth: number): void {
    // The indices come first, then `length`, then other properties.
    const keys = Reflect.ownKeys(array);
    if (keys.length !== array.length + 1 || keys.at(-1) !== "length") reject("an array with holes or properties");
    this.writer.arrayHeader(array.length);
    for (const item of array) this.write(item, depth);
  }

  private writeView(view: NodeJS.TypedArray, name: string): void {
    // A list of its keys would have a string for each element.
    if (!isDeepStrictEqual(view, view.subarray())) reject(`a ${name} with properties`);
    if (name !== "Buffer") this.annotate(name);
    this.writer.bytes(view);
  }

  private writeDate(date: Date): void {
    if (!Number.isNaN(date.getTime())) return this.writer.timestamp(date.getTime());
    this.annotate("InvalidDate");
    this.writer.nil();
  }

  private writeMap(map: ReadonlyMap<unknown, unknown>, depth: number): void {
    this.annotate("Map");
    this.writer.mapHeader(map.size);
    for (const [key, item] of map) {
      this.write(key, depth);
      this.write(item, depth);
    }
  }

  private writeSet(set: ReadonlySet<unknown>, depth: number): void {
    this.annotate("Set");
    this.writer.arrayHeader(set.size);
    for (const item of set) this.write(item, depth);
  }
}

function reject(part: string): never {
  throw new TypeError(`it contains ${part}`);
}
