// Two builds of one site, with the same id and code. Only the texts that they have read differ.
import assert from "node:assert/strict";
import fs from "node:fs";
import { after, afterEach, before, beforeEach, test } from "node:test";
import { run } from "../support/caches.js";
import { exampleOf } from "../support/manual.js";
import { FOLDER, PORT, Relay, Server, until } from "../support/servers.js";
import { WITH_SDK, cwd, env, node, scrape, spansOf } from "./application.js";

const SOURCE = `${FOLDER}/source.json`;
const BUILT_PATHS = ["/post/tea", "/built", "/feed"];
const WITH_BUILT_PAGES = { SCATTERHOARD_BUILT_PAGES: "true" };

const relay = new Relay(5, node);
const servers = [];
const publish = (text, others) =>
  fs.writeFileSync(SOURCE, JSON.stringify({ tea: text, built: text, feed: text, ...others }));

async function build(name, config, extension) {
  const MANUAL_CONFIG = `${cwd}/site/manual.${extension}`;
  fs.writeFileSync(MANUAL_CONFIG, config);
  publish(name);
  await run(`${cwd}/node_modules/.bin/next`, ["build"], { cwd: `${cwd}/site`, env: { ...env, SOURCE, MANUAL_CONFIG } });
  fs.cpSync(`${cwd}/site/.next/standalone`, `${FOLDER}/${name}`, { recursive: true });
}

async function start(name, variables) {
  const port = PORT + 6 + servers.length;
  const url = `http://127.0.0.1:${port}`;
  const own = {
    HOSTNAME: "127.0.0.1",
    PORT: port,
    SOURCE,
    SCATTERHOARD_URL: relay.url.replace("//", "//site:secret@"),
  };
  const server = new Server(process.execPath, [`${FOLDER}/${name}/site/server.js`], {
    env: { ...env, ...own, ...variables },
  });
  servers.push(server);
  const text = async (path, options) => (await fetch(url + path, options)).text();
  /** Returns the text in double brackets, or the status of an error. */
  async function show(path) {
    const reply = await fetch(url + path);
    return reply.ok ? /\[\[([\w-]+)\]\]/.exec(await reply.text())[1] : reply.status;
  }
  const revalidate = async (path) => assert.equal(await show(`/api/revalidate?path=${path}`), "done");
  return Object.assign(await server.waitFor(`${url}/middleware`), { url, text, show, revalidate });
}

before(async () => {
  await build("old", exampleOf("nextjs", "next.config.js"), "cjs");
  await build("new", exampleOf("../guides/nextjs", "next.config.mjs"), "mjs");
  fs.cpSync(`${FOLDER}/old`, `${FOLDER}/copy`, { recursive: true });
  const rules = "~next:* +select +hoard.probe +eval +time +del +pexpire +@hash +@sortedset";
  await node.ask("ACL", "SETUSER", "site", "on", ">secret", ...rules.split(" "));
});
beforeEach(() => node.ask("FLUSHDB"));
afterEach(() => Promise.all(servers.splice(0).map((server) => server.kill())));
after(() => node.kill());

test("two instances share pages, data and invalidations", async () => {
  const [first, second] = [await start("old"), await start("copy")];
  const late = JSON.parse(await first.text("/late", { method: "POST", body: second.url }));
  assert.notEqual(late.nested, late.invalidated);

  for (const path of ["/page/a", "/data/b"]) {
    const read = async (instance) => /render-[\w-]{36}/.exec(await instance.text(path))[0];
    const sharedRenderAfter = (old) =>
      until(async () => {
        const render = await read(second);
        return render !== old && render === (await read(first)) && render;
      });
    let render = await sharedRenderAfter(undefined);
    const tag = path.at(-1);
    for (const invalidation of [{ tag, profile: { expire: 0 } }, { tag, profile: "max" }, { path }]) {
      await first.text("/invalidate", { method: "POST", body: JSON.stringify(invalidation) });
      render = await sharedRenderAfter(render);
    }
  }
});

test("builds with one id have their own pages, and share res.revalidate", async () => {
  const sites = { old: await start("old"), new: await start("new") };
  for (const isCached of [false, true]) {
    for (const [name, site] of Object.entries(sites)) {
      publish(isCached ? "unused" : name);
      for (const path of BUILT_PATHS) assert.equal(await site.show(path), name, path);
    }
  }
  for (const [name, site] of Object.entries(sites)) {
    publish(`by-${name}`);
    await site.revalidate("/post/tea");
    for (const reader of servers) assert.equal(await reader.show("/post/tea"), `by-${name}`);
  }
});

test("a built page that fails to render names the option", async () => {
  for (const path of BUILT_PATHS) {
    const site = await start("old", { SOURCE: undefined });
    assert.equal(await site.show(path), 500);
    await until(() => site.output.includes("set SCATTERHOARD_BUILT_PAGES=true"));
  }
});

test("built pages need no option if the journal is older than the build", async () => {
  await node.ask("ZADD", "next:journal", 1, "epoch");
  const site = await start("old", { SOURCE: undefined });
  assert.deepEqual(await Promise.all([...BUILT_PATHS, "/post/draft"].map(site.show)), ["old", "old", "old", 404]);
});

test("built pages need no source, also during an outage", async (t) => {
  const site = await start("old", { ...WITH_BUILT_PAGES, SOURCE: undefined, SCATTERHOARD_TIMEOUT_MS: 5000 });
  const showAll = () => Promise.all([...BUILT_PATHS, "/post/draft"].map(site.show));
  assert.deepEqual(await showAll(), ["old", "old", "old", 404]);
  relay.cut();
  t.after(() => relay.heal());
  assert.deepEqual(await showAll(), ["old", "old", "old", 404]);
  const late = await start("old", { ...WITH_BUILT_PAGES, SOURCE: undefined, SCATTERHOARD_TIMEOUT_MS: 100 });
  assert.equal(await late.show("/post/tea"), 500);
  await until(async () => (await late.show("/post/tea")) === "old");
});

test("an invalidated built page does not return after an eviction", async () => {
  const [site, other] = [await start("new", WITH_BUILT_PAGES), await start("old")];
  publish("changed", { tea: null, draft: "published" });
  for (const invalidation of [{ path: "/built" }, { tag: "feed", profile: "max" }]) {
    await other.text("/invalidate", { method: "POST", body: JSON.stringify(invalidation) });
  }
  assert.equal(await site.show("/post/tea"), "new");
  for (const path of ["/post/tea", "/post/draft"]) await other.revalidate(path);
  for (const path of ["/built", "/feed"]) await until(async () => (await site.show(path)) === "changed");
  await node.ask("DEL", ...(await node.ask("KEYS", "next:page:*")));
  const shown = await Promise.all([...BUILT_PATHS, "/post/draft"].map(site.show));
  assert.deepEqual(shown, [404, "changed", "changed", "published"]);
});

test("a page that was published after the build survives the loss of its key", async () => {
  const site = await start("old");
  for (const name of ["draft", "entwürfe"]) {
    publish("old");
    assert.equal(await site.show(`/post/${name}`), 404);
    publish("old", { [name]: "published" });
    await site.revalidate(`/post/${name}`);
    await node.ask("FLUSHDB");
    assert.equal(await site.show(`/post/${name}`), "published");
  }
});

test("props are cached as their JSON", async () => {
  const site = await start("old");
  for (const [name, data] of Object.entries({ subclass: [{ id: 1 }], cut: "\ud83c" })) {
    const render = await site.show(`/rows/${name}`);
    assert.deepEqual(JSON.parse(await site.text(`/_next/data/same/rows/${name}.json`)).pageProps, { render, data });
  }
});

test("an SDK receives metrics and spans, which leave pages static", async () => {
  const site = await start("old", { ...WITH_SDK, SCATTERHOARD_METRICS: "true", SCATTERHOARD_SPANS: "true" });
  for (const state of ["MISS", "HIT"])
    assert.equal((await fetch(`${site.url}/page/a`)).headers.get("x-nextjs-cache"), state);
  assert.match(await scrape(), /^scatterhoard_cache_hits_total\{cache="next",level="cluster".* [1-9]/m);
  const requests = () => spansOf(site).filter((it) => it.attributes["scatterhoard.cache"] === "next");
  await until(() => requests().length >= 5 && requests().every((it) => it.parent));
  for (const isHit of [false, true]) await until(() => requests().some((it) => it.attributes["cache.hit"] === isHit));
});
