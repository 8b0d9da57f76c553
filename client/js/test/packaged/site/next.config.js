// The test creates this file from the manual.
import manual from "./manual.cjs";

export default { ...manual, cacheComponents: true, output: "standalone", experimental: { cpus: 1 } };
