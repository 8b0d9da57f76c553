import { renderId } from "../../../render.js";

export function generateStaticParams() {
  return [{ id: "a" }];
}

export default async function Page({ params }) {
  return <main>{await renderId((await params).id)}</main>;
}
