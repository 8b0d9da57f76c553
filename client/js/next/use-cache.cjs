// Next.js also bundles this file for the Edge runtime, which has no sockets. The bundler removes the other branch.
if (process.env.NEXT_RUNTIME === "edge") {
  module.exports = require("../dist/cjs/next/edge.js").edgeUseCacheHandler;
} else {
  const { checkRelease, disableResultReuse } = require("../dist/cjs/next/environment.js");
  checkRelease();
  module.exports = require("../dist/cjs/next/use-cache.js").useCacheHandler;
  disableResultReuse(module.exports);
}
