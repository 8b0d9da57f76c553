// The members, their data folders, and the settings of the cluster.

import { byId, element, fill, optionalTable, swatch, table, wrapped } from "./dom.js";
import { UNKNOWN, bytes, coloursOf, count, duration, ifKnown, size, sortedMembers, span } from "./format.js";

function stateOf(member, status) {
  // Gossip notices the end of a process later than the list of problems does.
  const hasFailed = status.problems?.some((it) => it.kind === "failed_member" && it.member === member.name);
  if (!member.alive || hasFailed) return element("span", { class: "problem" }, "does not respond");
  if (member.slow_seconds !== null)
    return element("span", { class: "caution" }, `slow for ${span(member.slow_seconds, 1)}`);
  return member.released_seconds === null ? member.state : `leads nothing for ${span(member.released_seconds)}`;
}

function dataOf({ data_bytes: used, data_bytes_max: limit }) {
  if (!limit) return size(used);
  const bar = element("span", { style: `width:${Math.min(100, (100 * used) / limit).toFixed(1)}%` });
  return element("span", {}, size(used), ` of ${bytes(limit)}`, element("span", { class: "meter" }, bar));
}

function processOf({ resident_bytes: resident, used_bytes: used }) {
  const title = `In INFO: used_memory_rss ${count(resident)}, used_memory ${count(used)}`;
  return element("span", { title }, bytes(resident));
}

export function drawMembers(status, reports) {
  const colours = coloursOf(status);
  const rows = sortedMembers(status).map((member) => {
    const it = reports.find((report) => report.member === member.name);
    const numbers = it
      ? [count(it.leader_keys), dataOf(it), processOf(it), count(it.clients), span(it.uptime_seconds, 1)]
      : Array(5).fill(UNKNOWN);
    const name = element("b", {}, swatch(colours.get(member.name)), member.name);
    return [
      name,
      stateOf(member, status),
      status.standalone ? member.any_key : member.listen,
      ...numbers,
      member.version,
    ];
  });
  fill(
    byId("members"),
    table(
      ["Member", "State", "Address", ["Keys led"], ["Data"], ["Process"], ["Clients"], ["Uptime"], "Release"],
      rows,
    ),
  );
  drawSettings(status);
}

function drawSettings(status) {
  const own = status.members.find((member) => member.name === status.name);
  const clients = own
    ? ` Plain clients use ${own.any_key}${status.standalone ? "" : `, cluster clients ${own.listen}`}.`
    : "";
  fill(byId("mode"), `Mode: ${status.standalone ? "standalone" : "sharded"}.${clients}`);
  const waits = status.persistence?.waits_for ?? [];
  fill(byId("persistence"), status.persistence?.text, waits.length > 0 && ` It waits for ${waits.join("; ")}.`);
  fill(byId("version"), status.cluster_version?.text);
  fill(byId("zone-risk"), status.zone_risk);
}

export function drawFolders({ persistence, data_folders: folders = [] }) {
  const state = (it) => {
    if (it.problems.length) return element("span", { class: "problem" }, "needs attention");
    if (it.missing_files_count) return it.loading ?? `files to write: ${it.missing_files_count}`;
    return it.loading ?? (persistence?.mode === "off" ? "unused" : "ok");
  };
  const rows = folders.map((it) => [
    it.member,
    state(it),
    wrapped(it.path),
    size(it.bytes),
    ifKnown(it.free_bytes, size),
    duration(1000 * it.lag_ms),
  ]);
  optionalTable("folders", ["Member", "State", "Folder", ["Files"], ["Free"], ["Not synced"]], rows);
}
