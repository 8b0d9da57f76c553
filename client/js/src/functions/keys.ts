/**
 * The keys of the calls of a function: `byEmail("ada@example.com")`. Other releases invalidate them, so they must not
 * change.
 *
 * A result may depend on the order of properties, maps and sets, so each order has its own key. An invalidation
 * removes all orders: a few by their keys, and more by a tag. A tag for all would be simpler, but it involves each
 * partition, and needs the permission to invalidate any key of the database.
 */
import { createHash } from "node:crypto";
import { messageOf } from "../log.js";
import { canonicalText, literalOf } from "../values/canonical.js";
import { ordersCountOf, ordersOf } from "../values/orders.js";
import { pack, packTemplate } from "../values/pack.js";
import type { CustomTypes, Packed } from "../values/types.js";
import { unpack } from "../values/unpack.js";

/** Longer arguments are hashed. */
const READABLE_LENGTH_MAX = 200;
/** Those of four properties. It decides which entries have a tag, so it must not change either. */
const ORDERS_COUNT_MAX = 24;

export interface CallKey {
  key: string;
  /** Present if any part is an object. */
  packed?: Packed;
}

interface KeyFormat {
  cacheName: string;
  types: CustomTypes;
  sortKeys: boolean;
}

export class FunctionKeys {
  constructor(
    private readonly name: string,
    private readonly format: KeyFormat,
  ) {}

  keyOf(parts: unknown[]): CallKey {
    const { name } = this;
    const literals = parts.map(literalOf);
    if (!literals.includes(undefined)) {
      const text = literals.join();
      return { key: `${name}(${text.length <= READABLE_LENGTH_MAX ? text : digestOf("text", text)})` };
    }
    try {
      const packed = pack(parts, this.format.types);
      return { key: this.format.sortKeys ? this.sortedKeyOf(packed) : this.orderedKeyOf(packed), packed };
    } catch (cause) {
      throw new TypeError(`invalid key of ${name}: ${messageOf(cause)}; select plain data with the option \`key\``, {
        cause,
      });
    }
  }

  /** Returns the tag that the entry shares with its other orders, if there are too many to list. */
  tagOf({ packed }: CallKey): string | undefined {
    const { cacheName, types, sortKeys } = this.format;
    if (!packed || sortKeys || ordersCountOf(unpack(packed, types)) <= ORDERS_COUNT_MAX) return undefined;
    return `${cacheName}:${this.sortedKeyOf(packed)}`;
  }

  /** Returns the keys of all orders. The call must not have a tag. */
  allOrdersOf({ key, packed }: CallKey): string[] {
    const { types, sortKeys } = this.format;
    if (!packed || sortKeys) return [key];
    const keys = ordersOf(unpack(packed, types)).map((parts) => this.orderedKeyOf(packTemplate(parts, types)));
    return [...new Set([key, ...keys])];
  }

  private orderedKeyOf({ body, annotations }: Packed): string {
    return `${this.name}(${digestOf(body, annotations ?? "")})`;
  }

  private sortedKeyOf(packed: Packed): string {
    const { types } = this.format;
    return `${this.name}(${digestOf("sorted", canonicalText(unpack(packed, types), types))})`;
  }
}

function digestOf(first: string | Buffer, second: string | Buffer): string {
  return `#${createHash("sha256").update(first).update(second).digest("base64url")}`;
}
