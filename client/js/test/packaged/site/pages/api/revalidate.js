export default async function revalidate(request, response) {
  await response.revalidate(encodeURI(request.query.path));
  response.end("[[done]]");
}
