import { Keyv } from "keyv";
import { Cache, Json, KeyvScatterhoard, Table, Writes } from "scatterhoard";

async function main() {
  const options = { urls: process.env.SCATTERHOARD_URL!, name: "typed", timeoutMs: 90_000, spans: true };
  const users = new Cache<{ name: string }>(options);
  const select = async (_database: object, name: string) => ({ name });
  const byName = users.cached("byName", select, { key: (_, name) => name, tags: () => ["users"] });
  const user = await users.getOrLoad(17, ({ signal }) => select(signal, "Ada"));
  const count: number = await new Cache(options).getOrLoad("count", () => 3);
  // @ts-expect-error The value has another type.
  await users.set(18, 5);
  const keyv = new Keyv(new KeyvScatterhoard(options));
  await keyv.set("key", 1);
  const post = new Table("posts", { id: "integer" }).row("17").orInsert({ meta: new Json(null) });
  await new Writes({ urls: options.urls, timeoutMs: options.timeoutMs }).add(post, "likes", 1n);
  console.log([user.name, (await byName(process, "Ada")).name, count, await keyv.get("key")].join(" "));
}

void main();
