import { revalidatePath, revalidateTag } from "next/cache";

export async function POST(request) {
  const body = await request.json();
  if (body.path) revalidatePath(body.path);
  else revalidateTag(body.tag, body.profile);
  return new Response();
}
