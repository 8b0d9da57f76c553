import { readCached } from "../../render.js";

export async function GET() {
  return new Response(await readCached("feed"));
}
