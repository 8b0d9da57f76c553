/** The values of the `cacheHandler`, and the form in which they are stored. */
import type { CustomType } from "../values/types.js";

/** The fields that the handler uses. `null` is a page that was not found. */
export type Value = {
  kind: string;
  headers?: Record<string, unknown>;
  tags?: string[];
  revalidate?: number;
  html?: string;
  pageData?: unknown;
  props?: unknown;
} | null;

export interface Content {
  value: Value;
  cacheControl?: { revalidate: number | false; expire?: number };
}

export type Hit = Content & { lastModified: number };

class JsonText {
  constructor(readonly text: string) {}
}

export const TYPES: Record<string, CustomType> = {
  json: {
    is: (value) => value instanceof JsonText,
    encode: (value: JsonText) => value.text,
    decode: (text: string) => JSON.parse(text) as unknown,
  },
};

export function tagsOf(value: Value, givenTags: string[] = []): string[] {
  const header = value?.headers?.["x-next-cache-tags"];
  return [...(typeof header === "string" ? header.split(",") : []), ...givenTags, ...(value?.tags ?? [])];
}

/** The Pages Router passes the application's own objects, of any class. Browsers get only their JSON, and UTF-8. */
export function storable(value: Value): Value {
  if (value?.kind === "REDIRECT") return { ...value, props: throughJson(value.props) };
  if (value?.kind !== "PAGES") return value;
  return { ...value, html: value.html?.toWellFormed(), pageData: throughJson(value.pageData) };
}

/** Only JSON text can hold a lone surrogate. Other data stays in the form that all releases read. */
function throughJson(data: unknown): unknown {
  if (data === undefined) return undefined;
  const text = JSON.stringify(data);
  return /\\ud[89a-f]/.test(text) ? new JsonText(text) : JSON.parse(text);
}
