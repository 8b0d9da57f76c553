// The test creates this file from the manual.
const { default: manual } = await import(process.env.MANUAL_CONFIG);

export default {
  ...manual,
  cacheComponents: true,
  generateBuildId: () => "same",
  output: "standalone",
  experimental: { cpus: 1, durableUseCacheEntries: false },
};
