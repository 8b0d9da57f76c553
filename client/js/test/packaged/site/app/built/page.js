import { readCached } from "../../render.js";

export default async function Page() {
  return <main>{await readCached("built")}</main>;
}
