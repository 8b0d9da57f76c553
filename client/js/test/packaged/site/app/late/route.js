import { renderId } from "../../render.js";

async function nested(tag) {
  "use cache";
  return renderId(tag);
}

/** Calls a cached function before and after its invalidation by another instance, whose URL is the body. */
export async function POST(request) {
  const other = await request.text();
  const readOther = async () => (await fetch(`${other}/data/late`)).text();
  const invalidated = await renderId("late");
  const before = await readOther();
  await fetch(`${other}/invalidate`, { method: "POST", body: JSON.stringify({ tag: "late", profile: { expire: 0 } }) });
  // Next.js invalidates after its reply.
  for (let count = 0; count < 1000; count++) if ((await readOther()) !== before) break;
  return Response.json({ invalidated, nested: await nested("late") });
}
