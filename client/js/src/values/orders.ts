/** The values that differ from a template only in the order of properties, maps and sets. */
import { CustomValue, type Template } from "./template.js";
import { builtinClassOf } from "./types.js";

interface Container {
  parts: Template[];
  isUnordered: boolean;
  create(parts: Template[]): Template;
}

/** The result may be `Infinity`. */
export function ordersCountOf(template: Template): number {
  const { parts = [], isUnordered } = containerOf(template) ?? {};
  return parts.reduce<number>((count, part, index) => count * ordersCountOf(part) * (isUnordered ? index + 1 : 1), 1);
}

/** Check `ordersCountOf` first. */
export function ordersOf(template: Template): Template[] {
  const container = containerOf(template);
  if (!container || ordersCountOf(template) === 1) return [template];
  let lists: Template[][] = [[]];
  for (const part of container.parts) {
    const choices = ordersOf(part);
    if (container.isUnordered) lists = lists.flatMap((list) => choices.flatMap((it) => insertionsOf(it, list)));
    // Without a copy, because an array may be long.
    else if (choices.length === 1) for (const list of lists) list.push(part);
    else lists = lists.flatMap((list) => choices.map((it) => [...list, it]));
  }
  return lists.map((parts) => container.create(parts));
}

function insertionsOf(item: Template, list: Template[]): Template[][] {
  return Array.from({ length: list.length + 1 }, (_, index) => list.toSpliced(index, 0, item));
}

function containerOf(template: Template): Container | undefined {
  if (typeof template !== "object" || template === null) return undefined;
  if (Array.isArray(template)) return { parts: template, isUnordered: false, create: (parts) => parts };
  if (template instanceof CustomValue) {
    return { parts: [template.data], isUnordered: false, create: ([data]) => new CustomValue(template.type, data) };
  }
  if (template instanceof Set) return { parts: [...template], isUnordered: true, create: (parts) => new Set(parts) };
  if (template instanceof Map) {
    return { parts: [...template], isUnordered: true, create: (pairs) => new Map(pairs as [Template, Template][]) };
  }
  if (builtinClassOf(template) !== "Object") return undefined;
  const prototype = Object.getPrototypeOf(template) as object | null;
  return {
    parts: Object.entries(template),
    isUnordered: true,
    create: (pairs): Template => Object.setPrototypeOf(Object.fromEntries(pairs as [string, Template][]), prototype),
  };
}
