//! Comparison of several runs.

use super::axis::TimeRange;
use super::facts::{self, Facts};
use super::format::{format_count, format_duration, format_latency, format_number};
use super::markup::{Element, element, with_text};
use super::palette::Palette;
use super::{details, mark, page, tables, timelines};
use crate::run_result::RunResult;

/// A row of the comparison: its name, and a function that formats the value of a run.
type Line = (&'static str, fn(&RunResult, &Facts) -> String);

/// CSS class of a value that is good or bad in itself; `None` for all other rows.
fn css_class(name: &str, campaign: &RunResult) -> Option<&'static str> {
    let verdict = &campaign.verdict;
    let bad = match name {
        LOST => !verdict.lost_writes.is_empty(),
        LINEARIZABLE => verdict.violation.is_some(),
        _ => return None,
    };
    match bad {
        true => Some("bad"),
        false => (verdict.operations > 0).then_some("good"),
    }
}

const LOST: &str = "acknowledged writes lost";
const LINEARIZABLE: &str = "history linearizable";

const LINES: [Line; 13] = [
    ("verdict", facts::headline),
    (LOST, |campaign, _| format_number(campaign.verdict.lost_writes.len() as u64)),
    (LINEARIZABLE, |campaign, _| {
        match &campaign.verdict {
            verdict if verdict.violation.is_some() => "no",
            verdict if !verdict.too_hard.is_empty() => "not fully checked",
            verdict if verdict.operations == 0 => "nothing recorded",
            _ => "yes",
        }
        .to_owned()
    }),
    ("operations checked", |campaign, _| format_number(campaign.verdict.operations)),
    ("faults injected", |campaign, _| format_number(campaign.faults.len() as u64)),
    ("longest unavailability of a partition", |_, facts| match facts.longest_outage_ms() {
        0 => "none".to_owned(),
        ms => format_duration(ms),
    }),
    ("time in which partitions accepted writes", |campaign, facts| {
        let partitions = facts.partitions.len().max(1) as u64;
        tables::availability_percent(facts.outage_ms / partitions, campaign.ended)
    }),
    ("done", |_, facts| format_number(facts.done)),
    ("refused, safe to retry", |_, facts| format_number(facts.refused)),
    ("in doubt", |_, facts| format_number(facts.in_doubt)),
    ("highest 99th percentile latency of a step", |_, facts| format_latency(facts.p99_us_max)),
    ("complaints", |campaign, _| format_number(campaign.verdict.complaints.len() as u64)),
    ("duration", |campaign, _| format_duration(campaign.ended)),
];

/// Returns a comparison of several runs as HTML.
#[must_use]
pub fn compare(campaigns: &[RunResult]) -> String {
    let palette = Palette::new(campaigns);
    let facts: Vec<_> = campaigns.iter().map(Facts::new).collect();
    // A common time axis, so that equal times have equal positions.
    let until = campaigns.iter().map(|campaign| TimeRange::new(campaign).until).max().unwrap_or(1);
    let parts = campaigns.iter().zip(&facts).flat_map(|(campaign, facts)| {
        let (class, sign) = mark(facts.severity);
        let title = element("h2")
            .class(format!("system {class}"))
            .with_child(with_text("span", sign).class("seal").attribute("aria-hidden", "true"))
            .text(&campaign.target);
        let replay = element("p")
            .class("replay")
            .with_child(with_text("span", "Again: "))
            .with_child(with_text("code", &campaign.replay));
        [title, with_text("p", facts::summary(campaign, facts)).class("sentence"), replay]
            .into_iter()
            .chain([timelines(campaign, facts, &palette, TimeRange { from: 0, until })])
            .chain(tables::findings(campaign, facts))
            .chain([details(campaign, facts, &palette)])
    });
    let names: Vec<_> = campaigns.iter().map(|campaign| campaign.target.as_str()).collect();
    let title = format!("Chaos campaign comparison: {}", names.join(" and "));
    let body = [hero(campaigns, &facts)].into_iter().chain(parts);
    page(&title, &palette, body)
}

fn hero(campaigns: &[RunResult], facts: &[Facts]) -> Element {
    let head = campaigns.iter().zip(facts).map(|(campaign, facts)| {
        let (class, sign) = mark(facts.severity);
        element("th")
            .attribute("scope", "col")
            .class(class)
            .with_child(with_text("span", sign).class("seal").attribute("aria-hidden", "true"))
            .text(&campaign.target)
    });
    let rows = LINES.map(|(name, format_value)| {
        let cells = campaigns.iter().zip(facts).map(|(campaign, facts)| {
            let cell = with_text("td", format_value(campaign, facts));
            css_class(name, campaign).into_iter().fold(cell, Element::class)
        });
        element("tr")
            .with_child(with_text("th", name).attribute("scope", "row"))
            .with_children(cells)
    });
    let table = element("table")
        .class("compared")
        .with_child(
            element("thead")
                .with_child(element("tr").with_child(with_text("th", "")).with_children(head)),
        )
        .with_child(element("tbody").with_children(rows));
    element("header")
        .class("hero")
        .with_child(with_text("p", "Chaos campaign comparison").class("kicker"))
        .with_child(with_text("h1", "Same faults, same clients, same checker."))
        .with_child(with_text("p", summary(campaigns)).class("sentence"))
        .with_child(
            element("div")
                .class("scroll")
                .attribute("tabindex", 0)
                .attribute("role", "region")
                .attribute("aria-label", "Comparison")
                .with_child(table),
        )
}

fn summary(campaigns: &[RunResult]) -> String {
    let results: Vec<_> = campaigns
        .iter()
        .map(|campaign| {
            let lost = match campaign.verdict.lost_writes.len() as u64 {
                0 => "no acknowledged write".to_owned(),
                lost => format_count(lost, "acknowledged write", "acknowledged writes"),
            };
            format!("{} lost {lost}{}", campaign.target, super::facts::loss_qualifier(campaign))
        })
        .collect();
    if results.is_empty() {
        "No campaign was given.".to_owned()
    } else {
        format!("{}.", results.join("; "))
    }
}

/// Returns the same table as Markdown.
#[must_use]
pub fn markdown(campaigns: &[RunResult]) -> String {
    let facts: Vec<_> = campaigns.iter().map(Facts::new).collect();
    let row = |name: &str, cells: Vec<String>| {
        let cells: String = cells.iter().map(|cell| format!(" {cell} |")).collect();
        format!("| {name} |{cells}\n")
    };
    let mut text = row("", campaigns.iter().map(|campaign| escaped(&campaign.target)).collect());
    text.push_str(&format!("|---|{}\n", "---|".repeat(campaigns.len())));
    for (name, format_value) in LINES {
        let cells = campaigns
            .iter()
            .zip(&facts)
            .map(|(campaign, facts)| escaped(&format_value(campaign, facts)));
        text.push_str(&row(name, cells.collect()));
    }
    text
}

/// Escapes text for a Markdown table cell.
fn escaped(text: &str) -> String {
    let mut cell = String::with_capacity(text.len());
    for char in text.chars() {
        match char {
            '\\' | '|' | '`' | '*' | '_' | '[' | ']' | '<' | '>' | '&' | '~' | '!' => {
                cell.push('\\');
                cell.push(char);
            }
            control if control.is_control() => cell.extend(control.escape_default()),
            plain => cell.push(plain),
        }
    }
    cell
}
