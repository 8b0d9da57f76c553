//! HTML reports: one file for one chaos run, or for a comparison of several.
//!
//! A file is self-contained: it needs no other file, no network, and no script for reading. All texts are
//! untrusted, because they come from clusters and clients: see `markup`.

mod axis;
mod comparison;
mod curves;
mod facts;
mod format;
mod lanes;
mod markup;
mod palette;
mod tables;
mod timeline;

pub use comparison::{compare, markdown};

use axis::TimeRange;
use facts::{Facts, Severity};
use format::{format_duration, format_number};
use markup::{Element, element, with_text};
use palette::{Palette, node_class};

use crate::run_result::RunResult;

const STYLE: &str = include_str!("report/style.css");
const SCRIPT: &str = include_str!("report/script.js");

/// Returns the report of a run as HTML.
#[must_use]
pub fn html(campaign: &RunResult) -> String {
    let palette = Palette::new(std::slice::from_ref(campaign));
    let facts = Facts::new(campaign);
    let body = [hero(campaign, &facts)]
        .into_iter()
        .chain(tables::findings(campaign, &facts))
        .chain([timelines(campaign, &facts, &palette, TimeRange::new(campaign))])
        .chain([details(campaign, &facts, &palette)]);
    page(&format!("{}: {}", campaign.target, facts::headline(campaign, &facts)), &palette, body)
}

/// Returns the complete HTML document.
fn page(title: &str, palette: &Palette, body: impl IntoIterator<Item = Element>) -> String {
    let head = element("head")
        .with_child(element("meta").attribute("charset", "utf-8"))
        .with_child(
            element("meta")
                .attribute("name", "viewport")
                .attribute("content", "width=device-width, initial-scale=1"),
        )
        .with_child(
            element("meta").attribute("name", "color-scheme").attribute("content", "light dark"),
        )
        .with_child(with_text("title", title))
        .with_child(element("style").verbatim(STYLE));
    let body = element("body")
        .with_child(palette.definitions())
        .with_child(element("main").with_children(body))
        .with_child(element("script").verbatim(SCRIPT));
    let html = element("html").attribute("lang", "en").with_child(head).with_child(body);
    format!("<!DOCTYPE html>\n{html}\n")
}

/// Verdict, key figures, and the command that repeats the run.
fn hero(campaign: &RunResult, facts: &Facts) -> Element {
    let (class, mark) = mark(facts.severity);
    let headline = element("h1")
        .with_child(with_text("span", mark).class("seal").attribute("aria-hidden", "true"))
        .text(facts::headline(campaign, facts));
    let origin = format!(
        "{} · started {} · seed {} · {}",
        campaign.target, campaign.began, campaign.seed, campaign.machine
    );
    element("header")
        .class(format!("hero {class}"))
        .with_child(
            with_text("p", format!("Chaos campaign · {}", outcome(facts.severity))).class("kicker"),
        )
        .with_child(headline)
        .with_child(with_text("p", facts::summary(campaign, facts)).class("sentence"))
        .with_child(tiles(campaign, facts))
        .with_child(
            element("p")
                .class("replay")
                .with_child(with_text("span", "Again: "))
                .with_child(with_text("code", &campaign.replay)),
        )
        .with_child(with_text("p", origin).class("origin"))
}

/// Text for the result of the run.
const fn outcome(severity: Severity) -> &'static str {
    match severity {
        Severity::Passed => "passed",
        Severity::Violation
        | Severity::NoOperations
        | Severity::Untested
        | Severity::OtherProblem
        | Severity::Undecided => "failed",
    }
}

/// CSS class and symbol.
const fn mark(severity: Severity) -> (&'static str, &'static str) {
    match severity {
        Severity::Passed => ("kept", "✓"),
        Severity::Violation | Severity::OtherProblem => ("broken", "✗"),
        Severity::Undecided | Severity::Untested | Severity::NoOperations => ("open", "?"),
    }
}

fn tiles(campaign: &RunResult, facts: &Facts) -> Element {
    let verdict = &campaign.verdict;
    let lost = verdict.lost_writes.len() as u64;
    let violations = u64::from(verdict.violation.is_some());
    let bad = |number: u64| match number {
        // Zero is not a good result if nothing was checked.
        0 if verdict.operations == 0 => "",
        0 => "good",
        _ => "bad",
    };
    let longest = match facts.longest_outage_ms() {
        0 => "none".to_owned(),
        ms => format_duration(ms),
    };
    let of_partition = match &facts.longest_outage {
        Some(outage) => format!("longest unavailability, of partition {}", outage.partition),
        None => "longest unavailability".to_owned(),
    };
    let kinds = campaign.planned.iter().filter(|planned| planned.happened > 0).count() as u64;
    let injected = format!("faults injected, of {}", format::format_count(kinds, "kind", "kinds"));
    let tiles = [
        ("", format_number(verdict.operations), "operations checked".to_owned()),
        (
            bad(lost),
            format_number(lost),
            format!("acknowledged writes lost{}", facts::loss_qualifier(campaign)),
        ),
        (bad(violations), format_number(violations), "violations of linearizability".to_owned()),
        ("", longest, of_partition),
        ("", format_number(campaign.faults.len() as u64), injected),
    ];
    element("dl").class("tiles").with_children(tiles.map(|(class, number, name)| {
        element("div")
            .class(format!("tile {class}"))
            .with_child(with_text("dt", name))
            .with_child(with_text("dd", number))
    }))
}

/// Timeline with its legend, and detailed sections if it is long.
fn timelines(campaign: &RunResult, facts: &Facts, palette: &Palette, range: TimeRange) -> Element {
    let section = element("section").with_child(with_text("h2", "Timeline"));
    if campaign.throughput.is_empty() && campaign.faults.is_empty() && facts.partitions.is_empty() {
        return section.with_child(with_text("p", "Nothing was recorded."));
    }
    let frame = |range| {
        element("div")
            .class("scroll picture")
            .attribute("tabindex", 0)
            .attribute("role", "region")
            .attribute("aria-label", "Timeline")
            .with_child(timeline::draw(campaign, facts, palette, range))
    };
    let section = section.with_child(legend(campaign, palette)).with_child(frame(range));
    let sections = timeline::sections(campaign);
    if sections.is_empty() {
        return section;
    }
    let detailed = sections.into_iter().map(|range| {
        let title = with_text("summary", timeline::section_title(campaign, range));
        element("details").with_child(title).with_child(frame(range))
    });
    section.with_child(with_text("h3", "Details by time range")).with_children(detailed)
}

fn legend(campaign: &RunResult, palette: &Palette) -> Element {
    let entry = |swatch: Element, text: &str| element("li").with_child(swatch).text(" ").text(text);
    let curves = curves::legend().into_iter().map(|(swatch, text)| entry(swatch, text));
    let kinds: std::collections::BTreeSet<_> =
        campaign.faults.iter().map(|fault| &fault.kind).collect();
    let kinds = kinds.into_iter().map(|kind| entry(palette.swatch(kind), kind));
    let nodes = campaign.nodes.iter().enumerate().map(|(index, name)| {
        let badge = with_text("span", index + 1).class(format!("badge {}", node_class(index + 1)));
        entry(badge, name)
    });
    let outage = [
        entry(outage_swatch(), "a partition accepted no writes"),
        entry(leaderless_swatch(), "no leader observed"),
    ];
    element("div")
        .class("legend")
        .with_child(group("Operations", curves.collect()))
        .with_child(group("Faults", kinds.collect()))
        .with_child(group("Leaders", nodes.chain(outage).collect()))
}

fn group(name: &str, entries: Vec<Element>) -> Element {
    element("div")
        .with_child(with_text("h3", name))
        .with_child(element("ul").with_children(entries))
}

fn outage_swatch() -> Element {
    filled_swatch("outage", "url(#outage)")
}

fn leaderless_swatch() -> Element {
    filled_swatch("ground", "url(#leaderless)")
}

fn filled_swatch(class: &str, pattern: &str) -> Element {
    let rect = |class: &str| {
        element("rect")
            .class(class)
            .attribute("width", 22)
            .attribute("height", 13)
            .attribute("rx", 2)
    };
    element("svg")
        .class("swatch")
        .attribute("width", 22)
        .attribute("height", 13)
        .attribute("aria-hidden", "true")
        .with_child(rect(class))
        .with_child(rect("over").attribute("fill", pattern))
}

/// All data as tables.
fn details(campaign: &RunResult, facts: &Facts, palette: &Palette) -> Element {
    element("section")
        .with_child(with_text("h2", "In numbers"))
        .with_child(
            element("div")
                .class("pair")
                .with_child(tables::planned(campaign, palette))
                .with_child(tables::fault_effects(campaign)),
        )
        .with_child(
            element("div")
                .class("pair")
                .with_child(tables::other_counters(campaign))
                .with_children(tables::port_stats(campaign)),
        )
        .with_children(tables::partitions(campaign, facts))
        .with_child(tables::all_faults(campaign, palette))
}

#[cfg(test)]
pub(crate) mod tests {
    use crate::run_result::{RunResult, Verdict};

    /// A run without operations.
    pub(crate) fn empty() -> RunResult {
        RunResult {
            target: String::new(),
            seed: 0,
            replay: String::new(),
            began: String::new(),
            machine: String::new(),
            faults_ended: 0,
            ended: 0,
            nodes: Vec::new(),
            faults: Vec::new(),
            planned: Vec::new(),
            port_stats: Vec::new(),
            throughput: Vec::new(),
            step: 0,
            leaderships: Vec::new(),
            outages: Vec::new(),
            fault_effects: Vec::new(),
            other_counters: Vec::new(),
            verdict: Verdict {
                operations: 0,
                objects: 0,
                lost_writes: Vec::new(),
                undone_writes: 0,
                violation: None,
                too_hard: Vec::new(),
                complaints: Vec::new(),
            },
        }
    }
}
