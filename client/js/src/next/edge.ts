/** The handlers in the Edge runtime, which cannot reach the cluster. They cache nothing, and must import nothing. */

const doNothing = (): Promise<void> => Promise.resolve();

function rejectInvalidation(): Promise<void> {
  return Promise.reject(new Error("scatterhoard cannot invalidate in the Edge runtime; use the Node.js runtime"));
}

export class EdgeHandler {
  get = (): Promise<null> => Promise.resolve(null);
  set = doNothing;
  revalidateTag = rejectInvalidation;
}

export const edgeUseCacheHandler = {
  get: doNothing,
  set: doNothing,
  updateTags: rejectInvalidation,
  refreshTags: doNothing,
  getExpiration: (): Promise<number> => Promise.resolve(Infinity),
};
