/**
 * A map and a set for the names of keys, whose cost does not depend on the other names.
 *
 * V8 hashes only the length of a very long string. In a plain `Map`, each lookup compares all such names of that length.
 */
import { hash } from "node:crypto";

/** `String::kMaxHashCalcLength` of V8. */
const HASHED_LENGTH_MAX = 16_383;

/** A call uses its name in many maps. */
let last = { name: "", digest: "" };

function indexOf(name: string): string {
  if (name.length <= HASHED_LENGTH_MAX) return name;
  // No name has a character above 255.
  if (name !== last.name) last = { name, digest: `\u0100${hash("sha256", name, "base64")}` };
  return last.digest;
}

export class NameMap<Value> implements Iterable<[string, Value]> {
  private readonly byIndex = new Map<string, Value>();
  private longNames?: Map<string, string>;

  constructor(entries?: Iterable<readonly [string, Value]>) {
    if (entries) for (const [name, value] of entries) this.set(name, value);
  }

  get size(): number {
    return this.byIndex.size;
  }

  has(name: string): boolean {
    return this.byIndex.has(indexOf(name));
  }

  get(name: string): Value | undefined {
    return this.byIndex.get(indexOf(name));
  }

  set(name: string, value: Value): this {
    const index = indexOf(name);
    if (index !== name) (this.longNames ??= new Map()).set(index, name);
    this.byIndex.set(index, value);
    return this;
  }

  delete(name: string): boolean {
    const index = indexOf(name);
    this.longNames?.delete(index);
    return this.byIndex.delete(index);
  }

  clear(): void {
    this.longNames?.clear();
    this.byIndex.clear();
  }

  /** As in a `Map`, an iteration may delete and set its entries. It must not add the first long name. */
  [Symbol.iterator](): IterableIterator<[string, Value]> {
    return this.longNames ? this.withLongNames() : this.byIndex.entries();
  }

  keys(): IterableIterator<string, undefined> {
    return this.longNames ? this.names() : this.byIndex.keys();
  }

  values(): IterableIterator<Value> {
    return this.byIndex.values();
  }

  private *withLongNames(): Generator<[string, Value]> {
    for (const [index, value] of this.byIndex) yield [this.longNames?.get(index) ?? index, value];
  }

  private *names(): Generator<string, undefined> {
    for (const [name] of this) yield name;
  }
}

export class NameSet implements Iterable<string> {
  private readonly names = new NameMap<true>();

  constructor(names?: Iterable<string>) {
    if (names) for (const name of names) this.add(name);
  }

  get size(): number {
    return this.names.size;
  }

  has(name: string): boolean {
    return this.names.has(name);
  }

  add(name: string): void {
    this.names.set(name, true);
  }

  [Symbol.iterator](): IterableIterator<string> {
    return this.names.keys();
  }
}
