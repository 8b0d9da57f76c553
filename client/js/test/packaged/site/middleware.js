// Its Edge bundle includes the handlers.
export const middleware = () => new Response("ready");
export const config = { matcher: "/middleware" };
