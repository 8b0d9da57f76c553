class Rows extends Array {}

const DATA = { subclass: Object.assign(Rows.of({ id: 1 }), { count: 1 }), cut: "🍵".slice(0, 1) };

export const getStaticPaths = () => ({ paths: [], fallback: "blocking" });
export const getStaticProps = ({ params }) => ({ props: { render: crypto.randomUUID(), data: DATA[params.id] } });

export default function Page({ render, data }) {
  return <main>{`[[${render}]] ${data}`}</main>;
}
