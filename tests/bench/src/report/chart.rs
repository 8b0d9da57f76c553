//! SVG chart of CPU time and memory, relative to the reference system of each case.
//!
//! All bars share a linear axis from zero, and every case of a charted part is shown. The colours are readable on
//! white and on black, because an embedded image cannot know the theme of its page.

use super::{Case, Metric, Report};
use crate::parts::Part;
use crate::system::SCATTERHOARD;

const WIDTH: f64 = 900.0;
const PLOT_LEFT: f64 = 250.0;
const PLOT_WIDTH: f64 = 300.0;
const ROW_HEIGHT: f64 = 24.0;
/// Right edges of the columns: ratio, Scatterhoard, the reference, and its name.
const COLUMNS: [f64; 4] = [602.0, 697.0, 777.0, 892.0];

const TEXT: &str = "#747d88";
const BETTER: &str = "#3b8eea";
const WORSE: &str = "#e0853a";
const BOLD: &str = r#"font-weight="bold""#;
const SMALL: &str = r#"font-size="12""#;

/// The charted parts, with their metrics, units and headings.
const GROUPS: [(Part, Metric, &str, &str); 3] = [
    (Part::Unreplicated, Metric::ServerCpuUs, "µs", "CPU time per operation, one node"),
    (
        Part::Replicated,
        Metric::ServerCpuUs,
        "µs",
        "CPU time per write, three nodes (peers: SET + WAIT 1)",
    ),
    (Part::Memory, Metric::BytesPerEntry, "B", "Memory per entry"),
];

struct Bar<'a> {
    label: &'a str,
    reference: &'a str,
    ratio: f64,
    /// Lowest and highest ratio of a round.
    range: [f64; 2],
    values: [String; 2],
}

impl<'a> Bar<'a> {
    fn new(case: &'a Case, metric: Metric, unit: &str) -> Option<Self> {
        let [ours, other, ..] = case.rows.as_slice() else { return None };
        let ratio = *other.ratio.get(&metric).filter(|_| ours.server == SCATTERHOARD)?;
        let rounds = ours.rounds.iter().zip(&other.rounds).map(|(a, b)| a[&metric] / b[&metric]);
        let range = rounds.fold([ratio; 2], |[low, high], it| [low.min(it), high.max(it)]);
        let values = [ours, other].map(|row| {
            let value = row.median[&metric];
            let decimals = [10.0, 100.0].into_iter().filter(|limit| value < *limit).count();
            format!("{value:.decimals$} {unit}")
        });
        Some(Self { label: &case.title, reference: &other.server, ratio, range, values })
    }
}

/// Returns the chart; `None` if the report has no charted comparison.
pub(super) fn render(report: &Report) -> Option<String> {
    let groups = GROUPS.map(|(part, metric, unit, heading)| {
        let cases = report.sections.iter().filter(|it| it.part == part).flat_map(|it| &it.cases);
        (heading, cases.filter_map(|case| Bar::new(case, metric, unit)).collect::<Vec<_>>())
    });
    let highest =
        groups.iter().flat_map(|(_, bars)| bars).map(|bar| bar.range[1]).reduce(f64::max)?;
    let mut canvas = Canvas { body: String::new(), y: 22.0, scale: PLOT_WIDTH / highest.max(1.1) };
    let title = "Scatterhoard relative to other servers: shorter is better";
    canvas.text(8.0, &format!(r#"{BOLD} font-size="17""#), title);
    for (heading, bars) in groups.iter().filter(|(_, bars)| !bars.is_empty()) {
        canvas.group(heading, bars);
    }
    canvas.y += 10.0;
    for line in footer(report) {
        canvas.y += 17.0;
        canvas.text(8.0, SMALL, &line);
    }
    let (body, height) = (canvas.body, canvas.y + 10.0);
    Some(format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}"
 role="img" font-family="Helvetica, Arial, sans-serif" font-size="14" fill="{TEXT}">
<title>{title}</title>
{body}</svg>
"#
    ))
}

fn footer(report: &Report) -> [String; 2] {
    let quick = if report.quick { " QUICK RUN: rough figures." } else { "" };
    let (rounds, cpus) = (report.rounds, report.machine.cpus_count);
    [
        format!(
            "Medians of {rounds} interleaved rounds; thin lines show their range. CPU time of all server processes.{quick}"
        ),
        format!("One machine with {cpus} CPUs, {}. {}.", report.date, report.versions.join(", ")),
    ]
}

struct Canvas {
    body: String,
    /// Baseline of the current row.
    y: f64,
    /// Pixels for a ratio of 1.
    scale: f64,
}

impl Canvas {
    fn group(&mut self, heading: &str, bars: &[Bar<'_>]) {
        self.y += 34.0;
        self.text(8.0, BOLD, heading);
        self.columns(["ratio", SCATTERHOARD, "best peer", ""], SMALL);
        let top = self.y + 7.0;
        bars.iter().for_each(|bar| self.bar(bar));
        let bottom = self.y + 7.0;
        self.y += 20.0;
        for (x, dashes, label) in
            [(PLOT_LEFT, "none", "0"), (PLOT_LEFT + self.scale, "4 3", "peer = 1")]
        {
            self.element(&format!(
                r#"<path d="M{x:.1} {top}V{bottom}" stroke="{TEXT}" stroke-dasharray="{dashes}"/>"#
            ));
            self.text(x, &format!(r#"{SMALL} text-anchor="middle""#), label);
        }
    }

    fn bar(&mut self, bar: &Bar<'_>) {
        self.y += ROW_HEIGHT;
        self.text(8.0, "", bar.label);
        let (top, width) = (self.y - 12.0, bar.ratio * self.scale);
        let colour = if bar.ratio <= 1.0 { BETTER } else { WORSE };
        self.element(&format!(
            r#"<rect x="{PLOT_LEFT}" y="{top}" width="{width:.1}" height="13" fill="{colour}"/>"#
        ));
        let ([low, high], y) =
            (bar.range.map(|ratio| PLOT_LEFT + ratio * self.scale), self.y + 4.0);
        self.element(&format!(
            r#"<path d="M{low:.1} {y}H{high:.1}" stroke="{TEXT}" stroke-width="2"/>"#
        ));
        self.columns(
            [&format!("{:.2}", bar.ratio), &bar.values[0], &bar.values[1], bar.reference],
            "",
        );
    }

    fn columns(&mut self, cells: [&str; 4], attributes: &str) {
        for (x, cell) in COLUMNS.into_iter().zip(cells) {
            self.text(x, &format!(r#"text-anchor="end" {attributes}"#), cell);
        }
    }

    fn text(&mut self, x: f64, attributes: &str, text: &str) {
        let (y, text) = (self.y, text.replace('&', "&amp;").replace('<', "&lt;"));
        self.element(&format!(r#"<text x="{x:.1}" y="{y}" {attributes}>{text}</text>"#));
    }

    fn element(&mut self, element: &str) {
        self.body.extend([element, "\n"]);
    }
}
