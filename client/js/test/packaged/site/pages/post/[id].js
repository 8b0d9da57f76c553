import { read } from "../../source.js";

export const getStaticPaths = () => ({ paths: ["/post/tea", "/post/draft", "/post/entwürfe"], fallback: "blocking" });

export function getStaticProps({ params }) {
  const text = read(params.id);
  return text ? { props: { text } } : { notFound: true };
}

export default function Post({ text }) {
  return <main>{`[[${text}]]`}</main>;
}
