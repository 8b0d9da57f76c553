/**
 * Decides whether the page that `next build` has rendered may answer a miss.
 *
 * It counts as an entry that began with the build. The key of a later render can be evicted, so the journal records
 * that the built page was replaced.
 *
 * Without the option, it answers only if the journal is older than the build. A newer one may replace one that was
 * lost, with the invalidation of this page.
 */
import { messageOf } from "../log.js";
import { Build, type HandlerContext } from "./build.js";
import type { Entries, Found } from "./entries.js";
import { isEnabled } from "./environment.js";
import { onFailure } from "./failures.js";
import { type Content, type Hit, type Value, tagsOf } from "./values.js";

const OPTION = "SCATTERHOARD_BUILT_PAGES";

export class BuiltPage {
  private readonly build: Build;

  constructor(
    private readonly entries: Entries,
    private readonly handlerContext: HandlerContext,
    private readonly key: string,
    private readonly context: object,
  ) {
    this.build = Build.of(handlerContext.serverDistDir);
  }

  /** `renderedUs` is the start of the last render that the cluster knows. */
  async find(renderedUs = 0): Promise<Found<Content> | undefined> {
    const { journal } = this.entries;
    const { beganUs, failedKeys } = this.build;
    const isTrusted = isEnabled(OPTION) || journal.isCompleteSince(beganUs);
    const hasFailed = failedKeys.has(this.key);
    if (!isTrusted || renderedUs > beganUs) return undefined;
    const page = await this.read();
    if (!page) return undefined;
    const { lastModified, ...content } = page;
    const tags = tagsOf(content.value);
    const position = journal.positionOfBuild(beganUs);
    const validity = position ? journal.knownValidityOf(position, [...tags, this.tag]) : "expired";
    // A process that has never read the journal knows no invalidation, so the page is only its last resort.
    if (validity === "expired" || !(journal.mirror.isComplete || hasFailed)) return undefined;
    const modifiedUs = journal.clock.toServer(lastModified);
    return { content, tags, position, beganUs, modifiedUs, isStale: validity === "stale" };
  }

  /** Returns true if the known part of the journal has a render since the build. */
  isReplaced(): boolean {
    const { journal } = this.entries;
    const position = journal.positionOfBuild(Math.max(this.build.beganUs, journal.mirror.floor))!;
    return journal.knownValidityOf(position, [this.tag]) === "expired";
  }

  /** Records a new render. One on demand counts without the option too, because other instances may have it. */
  async replace(value: Value, { isOnDemand }: { isOnDemand: boolean }): Promise<void> {
    // Next.js also stores the 404 again after a failed render. Only one on demand concerns other builds.
    const isFirst = () => (this.build.isNotFound(this.key) ? value && !this.isReplaced() : this.find());
    if (await (isOnDemand ? this.read() : isFirst())) await this.entries.journal.invalidate([this.tag], 0);
    this.build.failedKeys.delete(this.key);
  }

  /** Must be called when Next.js is about to render the page. */
  watchRender(): void {
    onFailure(this.handlerContext._requestHeaders, () => void this.recordFailure());
  }

  /** It is the same for all builds, so the journal has at most one record for each path. */
  private get tag(): string {
    return this.entries.nameOf("built", this.key);
  }

  private async recordFailure(): Promise<void> {
    if (!(await this.read())) return;
    this.build.failedKeys.add(this.key);
    if (isEnabled(OPTION)) return;
    this.entries.log.warnOnce(
      `a built page failed to render again; if it needs files or variables of the build, set ${OPTION}=true`,
    );
  }

  private read(): Promise<Hit | null> {
    return this.build.readPage(this.handlerContext, this.key, this.context).catch((error) => {
      this.entries.log.warnOnce(`a built page cannot be read: ${messageOf(error)}`);
      return null;
    });
  }
}
