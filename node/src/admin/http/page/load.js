// How busy and how full is the cluster? Each tile has a figure for the cluster, its total, and the members' history.

import { Chart, SAMPLE_AGE_MS_MAX, SAMPLE_INTERVAL_MS } from "./chart.js";
import { byId, element, fill } from "./dom.js";
import {
  UNKNOWN,
  bytes,
  coloursOf,
  count,
  counted,
  duration,
  ifKnown,
  percent,
  perSecond,
  short,
  size,
  sum,
} from "./format.js";

/** The charts use the shortest span that has all samples. Nodes keep the longest. */
const SPANS_MS = [2, 5, 15].map((minutes) => minutes * 60_000);

const ratio = (part, whole) => (whole > 0 ? Math.min(100, (100 * part) / whole) : null);
const small = (text) => element("small", {}, text);
const failures = (sample) => sample.errors + sample.in_doubt;
const atMost = (usec) => `≤ ${duration(usec)}`;
const rate = (value) => ({
  value,
  format: perSecond,
  formatAxis: short,
  figure: ({ now }) => [now.length ? perSecond(sum(now, value)) : UNKNOWN],
});

/** The member that is nearest to its limit, or else the one with the most data. */
function fullest(reports) {
  const fullness = (it) => ratio(it.data_bytes, it.data_bytes_max) ?? -1;
  return reports.toSorted((a, b) => fullness(b) - fullness(a) || b.data_bytes - a.data_bytes)[0];
}

/** The reasons why followers have forwarded reads, each with its count. The most frequent one is first. */
function forwardingReasons(reports) {
  const counts = new Map();
  for (const [reason, number] of reports.flatMap((it) => Object.entries(it.forwarded_replica_reads))) {
    if (number > 0) counts.set(reason, (counts.get(reason) ?? 0) + number);
  }
  return [...counts].toSorted((a, b) => b[1] - a[1]);
}

function replicaShare(samples) {
  const answered = sum(samples, (it) => it.replica_reads);
  return ratio(answered, answered + sum(samples, (it) => it.forwarded_replica_reads));
}

// `value` reads one sample. `figure` and `detail` get the newest sample and the statistics of each member, and the status.
const MAIN_METRICS = [
  {
    title: "Commands",
    ...rate((it) => it.operations),
    detail: ({ reports }) => `${count(sum(reports, (it) => it.operations))} since the members started`,
  },
  {
    title: "Hit ratio",
    value: (it) => ratio(it.hits, it.hits + it.misses),
    format: percent,
    max: 100,
    figure: ({ now }) => [
      ifKnown(
        ratio(
          sum(now, (it) => it.hits),
          sum(now, (it) => it.hits + it.misses),
        ),
        percent,
      ),
    ],
    detail: ({ reports }) =>
      `${count(sum(reports, (it) => it.client_hits))} hits, ${count(sum(reports, (it) => it.client_misses))} misses`,
  },
  {
    title: "Latency",
    value: (it) => it.p99_usec,
    format: atMost,
    formatAxis: duration,
    figure: ({ now }) => [ifKnown(Math.max(0, ...now.map((it) => it.p99_usec)) || null, atMost)],
    detail: () => "99th percentile, on the slowest member",
  },
  {
    title: "Memory of keys and values",
    value: (it) => it.memory_bytes,
    format: bytes,
    base: 1024,
    figure: ({ reports }) => {
      const it = fullest(reports);
      return it
        ? [size(it.data_bytes), small(it.data_bytes_max ? ` of ${bytes(it.data_bytes_max)}` : " without a limit")]
        : [UNKNOWN];
    },
    detail: ({ reports }) => {
      const it = fullest(reports);
      if (!it) return "";
      return `${it.data_bytes_max ? `${percent(ratio(it.data_bytes, it.data_bytes_max))} ` : ""}on the fullest member, ${it.member}`;
    },
  },
];
const OTHER_METRICS = [
  {
    title: "Evicted keys",
    ...rate((it) => it.evictions),
    detail: ({ status }) => `${count(sum(status.database_usage ?? [], (it) => it.evicted_keys))} in total`,
  },
  {
    title: "Errors and in-doubt writes",
    ...rate(failures),
    detail: ({ reports }) => `${count(sum(reports, (it) => sum(Object.values(it.errors), Number)))} in total`,
  },
  {
    title: "Forwarded to a leader",
    value: (it) => ratio(it.forwarded, it.operations),
    format: percent,
    max: 100,
    figure: ({ now }) => [
      ifKnown(
        ratio(
          sum(now, (it) => it.forwarded),
          sum(now, (it) => it.operations),
        ),
        percent,
      ),
    ],
    detail: () => "Each such command needs another round trip",
  },
  {
    title: "Replica reads answered locally",
    // The first such read of a node is always forwarded.
    isUsed: (reports) => forwardingReasons(reports).length > 0,
    value: (it) => replicaShare([it]),
    format: percent,
    max: 100,
    figure: ({ now }) => [ifKnown(replicaShare(now), percent)],
    detail: ({ reports }) => {
      const reasons = forwardingReasons(reports).map(([reason, number]) => `${count(number)} ${reason}`);
      return `Forwarded in total: ${reasons.join(", ")}`;
    },
  },
];

/** The samples of each member, oldest first. */
const history = new Map();
const tiles = [];
let series = [];
let selectedMs = null;

export function startLoad() {
  const select = (ms) => {
    selectedMs = ms;
    drawCharts();
  };
  for (const [id, metrics] of [
    ["load", MAIN_METRICS],
    ["more-load", OTHER_METRICS],
  ]) {
    for (const metric of metrics) {
      const chart = new Chart(metric, select);
      const figure = element("p", { class: "figure" }, UNKNOWN);
      const detail = element("p", { class: "detail" });
      const caption = element("figcaption", {}, element("h2", {}, metric.title), chart.caption);
      const card = element("figure", { class: "card" }, caption, figure, detail, chart.svg, chart.legend);
      card.hidden = Boolean(metric.isUsed);
      byId(id).append(card);
      tiles.push({ metric, card, chart, figure, detail });
    }
  }
  addEventListener("resize", drawCharts);
  drawCharts();
}

const lastMs = (samples) => samples.at(-1)?.time_ms ?? 0;
const newestMs = () => Math.max(0, ...series.map((it) => lastMs(it.samples)));

/** The time after which the page lacks samples. It leaves room for members that have answered late. */
export const knownUntilMs = () => Math.max(0, newestMs() - 2 * SAMPLE_AGE_MS_MAX);

export function addSamples(entries) {
  for (const { member, report = [] } of entries) {
    const before = history.get(member) ?? [];
    const all = [...before, ...report.filter((sample) => sample.time_ms > lastMs(before))];
    history.set(member, all.slice(-SPANS_MS.at(-1) / SAMPLE_INTERVAL_MS));
  }
}

function drawCharts() {
  const endMs = newestMs();
  const oldestMs = Math.min(...series.map((it) => it.samples[0]?.time_ms ?? endMs));
  const spanMs = SPANS_MS.find((ms) => ms >= endMs - oldestMs) ?? SPANS_MS.at(-1);
  for (const { chart } of tiles) chart.draw({ series, endMs, spanMs, selectedMs });
}

export function drawLoad(status, reports) {
  const colours = coloursOf(status);
  for (const name of history.keys()) if (!colours.has(name)) history.delete(name);
  series = [...colours].map(([name, colour]) => ({ name, colour, samples: history.get(name) ?? [] }));
  const currentMs = newestMs() - SAMPLE_AGE_MS_MAX;
  const now = series.flatMap((it) => it.samples.slice(-1)).filter((sample) => sample.time_ms > currentMs);
  for (const { metric, card, figure, detail } of tiles) {
    card.hidden = metric.isUsed?.(reports) === false;
    fill(figure, ...metric.figure({ now, reports }));
    fill(detail, metric.detail({ reports, status }));
  }
  const keys = status.partitions.map((it) => it.keys);
  const keysText = keys.includes(null) ? "" : `${counted(sum(keys, Number), "key")} · `;
  fill(
    byId("totals"),
    keysText +
      counted(
        sum(reports, (it) => it.clients),
        "client",
      ),
  );
  drawCharts();
}
