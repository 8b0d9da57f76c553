import { renderId } from "../../../render.js";

export async function GET(_, { params }) {
  return new Response(await renderId((await params).id));
}
