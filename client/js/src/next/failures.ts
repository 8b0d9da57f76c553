/** Detects failed renders by the status of their responses, because Next.js does not report them to a handler. */
import { subscribe } from "node:diagnostics_channel";
import type { IncomingMessage, ServerResponse } from "node:http";

const listeners = new WeakMap<object, () => void>();

subscribe("http.server.response.finish", (message) => {
  const { request, response } = message as { request: IncomingMessage; response: ServerResponse };
  if (response.statusCode === 500) listeners.get(request.headers)?.();
});

/** The object with its headers identifies a request. Only its first listener is called. */
export function onFailure(requestHeaders: object | undefined, listener: () => void): void {
  if (requestHeaders && !listeners.has(requestHeaders)) listeners.set(requestHeaders, listener);
}
