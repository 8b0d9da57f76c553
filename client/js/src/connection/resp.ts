/** RESP3, as far as a cache needs it. */
import { CacheError, Full, InDoubt, NotDone, PermissionDenied, Refused } from "../errors.js";
import { decodeText } from "../short-text.js";

/** Strings have one character per byte. */
export type Command = readonly (string | number | Buffer)[];
/** A map is a flat array. An integer that a number cannot hold is a string. Verbatim text keeps its `txt:`. */
export type Reply = Buffer | string | number | null | CacheError | Reply[];

const TRANSIENT_ERROR = /^(CLUSTERDOWN|TRYAGAIN|NOREPLICAS|BUSY|LOADING|ERR max number of clients)\b/;
/** The limits are beyond each reply of a node. They bound the memory for another kind of server. */
const LINE_BYTES_MAX = 1 << 20;
const LENGTH_MAX = 512 << 20;
const DEPTH_MAX = 8;
const CR = 13;
const LF = 10;
const EMPTY = Buffer.alloc(0);

/** Appends a command to the pieces of a pipeline. */
export function appendCommand(pieces: (string | Buffer)[], command: Command): void {
  let text = `*${command.length}\r\n`;
  for (const argument of command) {
    if (typeof argument === "object") {
      pieces.push(`${text}$${argument.length}\r\n`, argument);
      text = "\r\n";
    } else {
      const word = String(argument);
      text += `$${word.length}\r\n${word}\r\n`;
    }
  }
  pieces.push(text);
}

/** Returns a string or a number of a reply, with one character per byte. Other replies give the empty string. */
export function textOf(reply: Reply | undefined): string {
  if (Buffer.isBuffer(reply)) return decodeText(reply, 0, reply.length, "latin1");
  return typeof reply === "string" || typeof reply === "number" ? String(reply) : "";
}

/** Throws the first error among the replies. */
export function throwErrors(replies: Reply[]): Reply[] {
  for (const reply of replies) if (reply instanceof CacheError) throw reply;
  return replies;
}

/** Returns true for the refusal of an argument above `--max-value`. The node then executes no later command. */
export function isTooLarge(reply: Reply | undefined): reply is Refused {
  const start = "ERR Protocol error: invalid bulk length: an argument has at most";
  return reply instanceof Refused && reply.message.startsWith(start);
}

/** Returns the error code of a refusal, such as `ERR`. Other replies give the empty string. */
export function refusalCodeOf(reply: Reply): string {
  return reply instanceof Refused ? reply.message.split(" ", 1).join() : "";
}

/** Returns the bytes of the longest argument. */
export function longestOf(command: Command): number {
  return command.reduce<number>((bytes, it) => (typeof it === "number" ? bytes : Math.max(bytes, it.length)), 0);
}

export class Malformed extends Error {}

export class ReplyReader {
  private data: Buffer = EMPTY;
  private offset = 0;
  /** The start of an incomplete message. It is parsed again when `missingBytes` have arrived. */
  private pieces: Buffer[] = [];
  private missingBytes = 0;

  constructor(
    private readonly onReply: (reply: Reply) => void,
    private readonly onPush: (push: Reply[]) => void,
  ) {}

  /** Reports the messages that the chunk completes, in their order. Throws `Malformed`. */
  feed(chunk: Buffer): void {
    this.pieces.push(chunk);
    this.missingBytes -= chunk.length;
    if (this.missingBytes > 0) return;
    this.data = this.pieces.length === 1 ? chunk : Buffer.concat(this.pieces);
    this.pieces = [];
    this.offset = this.missingBytes = 0;
    while (this.offset < this.data.length) {
      const start = this.offset;
      const isPush = this.nextKind() === ">";
      const message = this.read(0);
      if (message === undefined) {
        this.pieces.push(this.data.subarray(start));
        break;
      }
      if (isPush) this.onPush(message as Reply[]);
      else this.onReply(message);
    }
    this.data = EMPTY;
  }

  private nextKind(): string {
    return String.fromCharCode(this.data[this.offset] ?? 0);
  }

  /** Returns `undefined` if the value is incomplete. */
  private read(depth: number): Reply | undefined {
    const { data } = this;
    if (this.offset === data.length) return undefined;
    const kind = this.nextKind();
    const start = this.offset + 1;
    let end = start;
    while (end < data.length && data[end] !== CR) end++;
    if (!"$=:*>%+_-".includes(kind) || depth > DEPTH_MAX || end - start > LINE_BYTES_MAX) throw new Malformed();
    if (end + 2 > data.length) return undefined;
    this.skipLineEnd(end);
    if (kind === "_") return null;
    if (kind === "+") return data.toString("latin1", start, end);
    if (kind === "-") return errorOf(data.toString("utf8", start, end));
    const number = integerOf(data, start, end);
    if (kind === ":") return Number.isSafeInteger(number) ? number : data.toString("latin1", start, end);
    if (number < 0 || number > LENGTH_MAX) throw new Malformed();
    if (kind === "$" || kind === "=") return this.readBytes(number);
    return this.readItems(kind === "%" ? 2 * number : number, depth + 1);
  }

  private readBytes(length: number): Buffer | undefined {
    const start = this.offset;
    this.missingBytes = start + length + 2 - this.data.length;
    if (this.missingBytes > 0) return undefined;
    this.skipLineEnd(start + length);
    return this.data.subarray(start, start + length);
  }

  private readItems(count: number, depth: number): Reply[] | undefined {
    const items = [];
    while (items.length < count) {
      const item = this.read(depth);
      if (item === undefined) return undefined;
      items.push(item);
    }
    return items;
  }

  private skipLineEnd(position: number): void {
    if (this.data[position] !== CR || this.data[position + 1] !== LF) throw new Malformed();
    this.offset = position + 2;
  }
}

function integerOf(data: Buffer, start: number, end: number): number {
  const isNegative = data[start] === "-".charCodeAt(0);
  const first = isNegative ? start + 1 : start;
  if (first === end) throw new Malformed();
  let number = 0;
  for (let index = first; index < end; index++) {
    const digit = data[index]! - "0".charCodeAt(0);
    if (digit < 0 || digit > 9) throw new Malformed();
    number = 10 * number + digit;
  }
  return isNegative ? -number : number;
}

function errorOf(text: string): CacheError {
  if (text.startsWith("INDOUBT")) return new InDoubt(text);
  if (/^FULL\b/.test(text)) return new Full(text);
  if (TRANSIENT_ERROR.test(text)) return new NotDone(text);
  return text.startsWith("NOPERM") ? new PermissionDenied(text) : new Refused(text);
}
