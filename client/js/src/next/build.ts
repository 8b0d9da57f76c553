/**
 * The output of `next build`: its identity, its time and its pages.
 *
 * Builds with different pages can have one id, and copying changes the times of their files. A digest of all pages
 * would read gigabytes at each start. So the handler leaves a *stamp* in the output: the start of each process that
 * renders for the build.
 */
import { createHash } from "node:crypto";
import fs from "node:fs";
import { createRequire } from "node:module";
import path from "node:path";
import { shared } from "../runtime.js";
import type { Hit } from "./values.js";

/** A standalone output gets all files of this folder. */
const STAMP = "pages/_scatterhoard.stamp";
/** Lists the pages that were not found during the build, and have existed since. */
const PUBLISHED = "pages/_scatterhoard.published";
const DEFAULT_HANDLER = "next/dist/server/lib/incremental-cache/file-system-cache.js";

/** The fields that this package uses of the argument of a handler's constructor. */
export interface HandlerContext {
  serverDistDir: string;
  _requestHeaders?: Record<string, unknown>;
}

type DefaultHandler = new (context: object) => { get(key: string, context: object): Promise<Hit | null> };

export function stampBuild(serverDistDir: string): void {
  const file = path.join(serverDistDir, STAMP);
  shared(file, () => {
    fs.mkdirSync(path.dirname(file), { recursive: true });
    fs.appendFileSync(file, `${performance.timeOrigin}\n`);
    return true;
  });
}

export class Build {
  /** Differs between builds with one id. It is empty if there is no built code, as in `next dev`. */
  readonly digest: string;
  /** The pages have read their data after this time. It is 0 if it is unknown. */
  readonly beganUs: number;
  /** The keys of built pages that this process has failed to render. */
  readonly failedKeys = new Set<string>();
  private readonly buildId?: string;
  private readonly notFoundPaths: Set<string>;
  private readonly publishedKeys: Set<string>;

  static of(serverDistDir: string): Build {
    const folder = path.resolve(serverDistDir);
    return shared(folder, () => new Build(folder));
  }

  private constructor(private readonly folder: string) {
    this.buildId = this.read("../BUILD_ID");
    this.publishedKeys = new Set(this.read(PUBLISHED)?.split("\n"));
    const stamp = this.read(STAMP);
    // A build has no stamp if it has rendered nothing, or has only the handler for "use cache".
    this.digest = this.digestOf(stamp ? [STAMP] : this.codeFiles());
    const startsMs = stamp?.trim().split("\n").map(Number) ?? [0];
    // The clock of the building machine may be ahead.
    this.beganUs = Math.floor(Math.min(...startsMs, performance.timeOrigin) * 1000) || 0;
    const manifest = JSON.parse(this.read("../prerender-manifest.json") ?? "{}") as { notFoundRoutes?: string[] };
    // As in the keys of Next.js.
    this.notFoundPaths = new Set(manifest.notFoundRoutes?.map((it) => it.replace(/^\/$|^(?=\/index(\/|$))/, "/index")));
  }

  /** With the option `deploymentId`, all builds have the same `BUILD_ID`. */
  get id(): string {
    return `${this.buildId ?? ""}/${process.env.NEXT_DEPLOYMENT_ID ?? ""}`;
  }

  isNamedIn(key: string): boolean {
    return [this.buildId, process.env.NEXT_DEPLOYMENT_ID].some((id) => id && key.includes(JSON.stringify(id)));
  }

  /** Returns true if `getStaticProps` has returned `notFound` during the build. */
  isNotFound(key: string): boolean {
    return this.notFoundPaths.has(key.replace(/^\/route-cache\/PAGES\/\w+\/\$/, ""));
  }

  isPublished(key: string): boolean {
    return this.publishedKeys.has(key);
  }

  /** Records that a page exists. As with the default handler, this survives a restart if the folder is writable. */
  markPublished(key: string): void {
    if (!this.isNotFound(key) || this.isPublished(key)) return;
    this.publishedKeys.add(key);
    fs.appendFile(path.resolve(/* turbopackIgnore: true */ this.folder, PUBLISHED), `${key}\n`, () => undefined);
  }

  /** Reads a page with the default handler of Next.js, because the layout of the files changes between releases. */
  async readPage(handlerContext: HandlerContext, key: string, context: object): Promise<Hit | null> {
    if (this.isNotFound(key)) return { value: null, lastModified: Math.max(1, this.beganUs / 1000) };
    if (!this.digest) return null;
    const loaded = createRequire(`${this.folder}/`)(DEFAULT_HANDLER) as { default: DefaultHandler };
    return new loaded.default({ ...handlerContext, flushToDisk: false, maxMemoryCacheSize: 0 }).get(key, context);
  }

  private codeFiles(): string[] {
    if (this.buildId === undefined || !fs.existsSync(this.folder)) return [];
    const files = fs.readdirSync(this.folder, { recursive: true, withFileTypes: true });
    return files.filter((it) => it.isFile() && it.name.endsWith(".js")).map((it) => path.join(it.parentPath, it.name));
  }

  private digestOf(files: string[]): string {
    const hash = createHash("sha256");
    for (const file of files.sort()) hash.update(this.read(file) ?? "");
    return files.length > 0 ? hash.digest("base64url").slice(0, 16) : "";
  }

  private read(name: string): string | undefined {
    const file = path.resolve(/* turbopackIgnore: true */ this.folder, name);
    return fs.existsSync(file) ? fs.readFileSync(file, "utf8") : undefined;
  }
}
