// The driver of the package for Node.js, which must be built. ../README.md has the protocol.
import { AsyncLocalStorage } from "node:async_hooks";
import { EventEmitter, on } from "node:events";
import { createInterface } from "node:readline";
import * as scatterhoard from "../../../client/js/dist/esm/index.js";

const caches = new Map();
const addresses = new Map();
const generators = new Map();
const functions = new Map();
const currentCall = new AsyncLocalStorage();
const controllers = new Map();
const inboxes = new EventEmitter();
let loadersCount = 0;

class SourceError extends Error {}
class Uncacheable {
  toJSON() {
    return "uncacheable";
  }
}

const send = ({ id }, message) => console.log(JSON.stringify({ id, ...message }));
const camelCase = (name) => name.replace(/_(.)/g, (_, letter) => letter.toUpperCase());
const snakeCase = (name) => name.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);
const renamed = (object, rename) => Object.fromEntries(Object.entries(object).map(([name, it]) => [rename(name), it]));

async function load(call, keys) {
  const loader = loadersCount++;
  send(call, { loader, keys });
  for await (const [command] of on(inboxes, loader)) {
    const [value] = command.args;
    if (command.op === "return") return value === "uncacheable" ? new Uncacheable() : (value ?? undefined);
    if (command.op === "fail") throw new SourceError("no such table");
    if (command.op === "time_out") throw new SourceError("canceling statement due to statement timeout");
    await answer(command);
  }
}

async function createIds(cache, count) {
  const options = { ...addresses.get(cache), leaseMs: 1000, preferred: 0, timeoutMs: 60_000 };
  if (!generators.has(cache)) generators.set(cache, new scatterhoard.IdGenerator(options));
  const ids = [];
  while (ids.length < count) ids.push(String(await generators.get(cache).next()));
  return ids;
}

/** Returns the function of a cache, which has the options of its first call. It finds its caller in the context. */
function functionOf({ cache }, refresh, options) {
  const original = () => load(currentCall.getStore());
  if (!functions.has(cache)) functions.set(cache, caches.get(cache).cached("f", original, { refresh, ...options }));
  return functions.get(cache);
}

async function execute(command, signal) {
  const { args } = command;
  const cache = caches.get(command.cache);
  const { everyMs, idleMs, ...options } = renamed(command.options, camelCase);
  const inOrder = (values) => args.map((key) => values.get(key));
  // One function for all calls: a nested call waits only a second for a load that other code has started.
  const loader = async (keys) =>
    Array.isArray(keys) ? new Map(Object.entries(await load(command, keys))) : load(command);
  switch (command.op) {
    case "open":
      addresses.set(command.cache, { urls: args[0], name: args[1] });
      return void caches.set(command.cache, new scatterhoard.Cache({ urls: args[0], name: args[1], ...options }));
    case "cancel":
      return controllers.get(args[0]).abort();
    case "load":
      return cache.getOrLoad(args[0], loader, { ...options, signal });
    case "load_many":
      return inOrder(await cache.getOrLoadMany(args, loader, { ...options, signal }));
    case "load_refreshed":
      return cache.getOrLoadRefreshed(args[0], { everyMs, idleMs }, loader, options);
    case "call":
      return currentCall.run(command, functionOf(command, everyMs && { everyMs, idleMs }, options), args[0]);
    case "invalidate_call":
      return functionOf(command).invalidate(args[0]);
    case "stop_refreshing_call":
      return functionOf(command).stopRefreshing(args[0]);
    case "get_result":
      return cache.get(`f("${args[0]}")`);
    case "set_result":
      return cache.set(`f("${args[0]}")`, args[1]);
    case "get_many":
      return inOrder(await cache.getMany(args));
    case "invalidate":
      return cache.invalidateTag(...options.tags);
    case "ids":
      return createIds(command.cache, args[0]);
    case "close_ids":
      return generators.get(command.cache).close();
    case "stats":
      return renamed(cache.stats(), snakeCase);
    default:
      return cache[camelCase(command.op)](...args, options);
  }
}

function nameOf(error) {
  if (error instanceof SourceError) return "source";
  if (error instanceof scatterhoard.Unavailable) return "unavailable";
  return error.name === "AbortError" ? "cancelled" : String(error);
}

async function answer(command) {
  const controller = new AbortController();
  controllers.set(command.id, controller);
  try {
    send(command, { result: (await execute(command, controller.signal)) ?? null });
  } catch (error) {
    send(command, { error: nameOf(error) });
  }
}

for await (const line of createInterface(process.stdin)) {
  const command = JSON.parse(line);
  if ("within" in command) inboxes.emit(command.within, command);
  else void answer(command);
}
process.exit();
