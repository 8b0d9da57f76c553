// The data of clients, which needs a user: connections, slow commands, and pending writes to databases.

import { explain, getPrivate, isDenied, session } from "./api.js";
import { button, byId, fill, note, optionalTable, table, wrapped } from "./dom.js";
import { count, counted, duration, ifKnown, moment, size, span, sum } from "./format.js";

const SLOW_COUNT_MAX = 50;
const ADDRESSES_COUNT_MAX = 5;

/** The paths that the user may not read. They are not requested again, because a node logs and counts each denial. */
const denied = new Set();
let connectedCount = 0;

export function startClients() {
  session.addEventListener("change", () => {
    for (const id of ["clients", "slow"]) fill(byId(id));
    drawQueues({});
    askAgain();
  });
}

function askAgain() {
  denied.clear();
  updateClients();
}

export async function updateClients(reports) {
  if (reports) connectedCount = sum(reports, (it) => it.clients);
  const showError = (id) => (error) =>
    fill(byId(id), explain(error), error.status === 403 && button("Try again", askAgain));
  await update("clients", drawClients, showError("clients"));
  await update("slow-commands", drawSlow, showError("slow"));
  await update("queues", drawQueues, () => drawQueues({}));
}

async function update(path, draw, showError) {
  if (denied.has(path)) return;
  await getPrivate(path).then(draw, (error) => {
    if (isDenied(error)) denied.add(path);
    showError(error);
  });
}

/** The clients of a member with the totals that each stands for. */
function withTotals({ report = [] }) {
  return report.map((it) => ({ ...it, totals: it.group ?? {} }));
}

function drawClients(entries) {
  const all = entries.flatMap(withTotals);
  const total = (clients, field) => sum(clients, (it) => it.totals[field] ?? 0);
  const groups = [...Map.groupBy(all, (it) => `${it.name}\n${it.library}`).values()];
  groups.sort((a, b) => total(b, "connections_count") - total(a, "connections_count"));
  const rows = groups.map((clients) => [
    wrapped(clients[0].name || "without a name"),
    wrapped(clients[0].library || "unknown"),
    count(total(clients, "connections_count")),
    count(total(clients, "commands_count")),
    size(total(clients, "received_bytes")),
    size(total(clients, "sent_bytes")),
    wrapped(
      [...new Set(clients.map((it) => it.addr.replace(/:\d+$/, "")))].sort().slice(0, ADDRESSES_COUNT_MAX).join(", "),
    ),
  ]);
  const listedCount = total(all, "connections_count");
  const isCut = listedCount < connectedCount && entries.some((it) => it.report?.length >= 200);
  const heads = ["Name", "Library", ["Connections"], ["Commands"], ["Received"], ["Sent"], "Addresses"];
  fill(
    byId("clients"),
    isCut &&
      note(
        `This table has ${count(listedCount)} of ${counted(connectedCount, "connection")}: members report only the most recently active ones.`,
      ),
    rows.length ? table(heads, rows) : note("No clients are connected."),
  );
}

function drawSlow(entries) {
  const all = entries.flatMap(({ member, report = [] }) => report.map((slow) => ({ ...slow, member })));
  all.sort((a, b) => b.time_ms - a.time_ms);
  const rows = all
    .slice(0, SLOW_COUNT_MAX)
    .map((it) => [
      moment(it.time_ms),
      duration(it.duration_usec),
      wrapped(it.commands),
      wrapped(it.client_name || it.client),
      it.member,
    ]);
  fill(
    byId("slow"),
    rows.length
      ? table(["Time", ["Duration"], "Commands", "Client", "Member"], rows)
      : note("None. The setting slowlog-log-slower-than has the threshold."),
  );
}

function drawQueues(queues) {
  const rows = Object.entries(queues).map(([name, it]) => [
    wrapped(name),
    count(it.rows),
    count(it.operations),
    size(it.bytes),
    ifKnown(it.oldest_age_ms, (ms) => span(ms / 1000)),
    count(it.dead_letters),
    wrapped(it.last_error),
  ]);
  optionalTable("queues", ["Queue", ["Rows"], ["Operations"], ["Size"], ["Oldest"], ["Rejected"], "Last error"], rows);
}
