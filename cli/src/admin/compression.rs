//! `hoard compression`: the gain of each member, and the estimate of the gain in each mode.

use std::collections::BTreeSet;
use std::process::ExitCode;

use scatterhoard_api::{
    CompressionEstimate, CompressionStatus, MemberReport, Statistics, compression_ratio,
};
use serde::de::DeserializeOwned;

use crate::admin::{self, COMPUTATION_TIMEOUT};
use crate::args::CompressionArgs;
use crate::output::format::{compare_names, format_table};
use crate::output::numbers::format_bytes;
use crate::output::terminal;
use crate::print_text;
use crate::remote::http_client::{HttpClient, HttpResponse};

const HOW_TO_CHANGE: &str = "To change the mode, send `CONFIG SET compression no|zstd|dictionary` to each node.\n\
                             A restart keeps the mode, unless --compression sets another.\n";

/// An estimate from fewer strings is called rough.
const MEASURED_COUNT_MIN: usize = 100;

/// A smaller part of the memory is not worth the CPU time.
const WORTHWHILE_PERCENT: f64 = 10.0;

pub(crate) fn run(args: &CompressionArgs) -> anyhow::Result<ExitCode> {
    let client = &admin::connect(&args.admin)?;
    if args.estimate {
        let response = client.get_private("/api/compression-estimate", COMPUTATION_TIMEOUT)?;
        print_text(&render_estimate(&read(client, &response)?));
    } else {
        print_text(&render_members(&load_members(client)?));
    }
    Ok(ExitCode::SUCCESS)
}

/// The line of `hoard status`.
pub(super) fn summary(client: &HttpClient) -> anyhow::Result<String> {
    let members = load_members(client)?;
    let known = Vec::from_iter(members.iter().filter_map(|it| it.report()?.compression.as_ref()));
    let modes = Vec::from_iter(BTreeSet::from_iter(known.iter().map(|it| it.mode.as_str())));
    let plain_bytes = known.iter().map(|it| it.plain_bytes).sum();
    let stored_bytes = known.iter().map(|it| it.stored_bytes()).sum();
    let [stored, saved, ratio] = format_gain(plain_bytes, stored_bytes);
    Ok(format!(
        "compression: {}; {stored} on {} of {} members, saves {saved}, ratio {ratio}\n",
        modes.join(" or "),
        known.len(),
        members.len()
    ))
}

fn load_members(client: &HttpClient) -> anyhow::Result<Vec<MemberReport<Statistics>>> {
    let mut members: Vec<MemberReport<_>> = read(client, &admin::get(client, "/api/statistics")?)?;
    if members.is_empty() {
        return Err(admin::not_member(&[]));
    }
    members.sort_by(|a, b| compare_names(&a.member, &b.member));
    Ok(members)
}

fn read<T: DeserializeOwned>(client: &HttpClient, response: &HttpResponse) -> anyhow::Result<T> {
    match response.status {
        200 => admin::decode(&response.text, terminal::make_plain),
        _ => admin::response_error(client, response),
    }
}

fn render_members(members: &[MemberReport<Statistics>]) -> String {
    let rows = members.iter().map(|member| {
        let cells = match member.report().and_then(|it| it.compression.as_ref()) {
            Some(status) => member_cells(status),
            None => ["-", "-", "-", "-", "-", "-", "does not respond"].map(str::to_owned),
        };
        std::iter::once(member.member.clone()).chain(cells).collect()
    });
    let titles = ["MEMBER", "MODE", "PLAIN", "MEMORY", "SAVED", "RATIO", "DICTIONARIES", "NOTE"];
    let table = format_table(&titles, rows);
    format!(
        "{table}\n`hoard compression --estimate` tells what each mode would save.\n{HOW_TO_CHANGE}"
    )
}

fn member_cells(status: &CompressionStatus) -> [String; 7] {
    let [stored, saved, ratio] = format_gain(status.plain_bytes, status.stored_bytes());
    let note = if status.running {
        "compressing"
    } else if status.mode == "no" && status.saved_bytes > 0 {
        "needs the plain size after a restart"
    } else if status.mode == "zstd" && status.dictionaries > 0 {
        "needs more after a restart: see --estimate"
    } else {
        ""
    };
    let plain = format_bytes(status.plain_bytes as f64);
    [
        status.mode.clone(),
        plain,
        stored,
        saved,
        ratio,
        status.dictionaries.to_string(),
        note.to_owned(),
    ]
}

fn render_estimate(estimate: &CompressionEstimate) -> String {
    let &CompressionEstimate { keys, plain_bytes, current_bytes, omitted_keys, .. } = estimate;
    let mut omitted = String::new();
    if omitted_keys > 0 {
        omitted = format!("Keys of databases on other nodes, not included: {omitted_keys}\n");
        let addresses = estimate.omitted_at.iter();
        omitted.extend(addresses.map(|it| format!("  hoard compression --estimate --http {it}\n")));
    }
    if keys == 0 {
        return format!("No estimate: this node has no keys. It needs typical values.\n{omitted}");
    }
    let modes = [
        ("no", plain_bytes),
        ("zstd", estimate.zstd_bytes),
        ("dictionary", estimate.dictionary_bytes),
    ];
    let current = (current_bytes != plain_bytes).then_some(("(at present)", current_bytes));
    let rows = modes.into_iter().chain(current).map(|(mode, bytes)| {
        std::iter::once(mode.to_owned()).chain(format_gain(plain_bytes, bytes)).collect()
    });
    format!(
        "Estimated memory of one copy (keys: {keys}, measured strings: {})\n{omitted}\n{}\n{}",
        estimate.measured_strings,
        format_table(&["MODE", "MEMORY", "SAVED", "RATIO"], rows),
        advice(estimate)
    )
}

fn advice(estimate: &CompressionEstimate) -> String {
    let eligible_percent = percent(estimate.eligible_bytes, estimate.plain_bytes);
    let saved_bytes = estimate.plain_bytes.saturating_sub(estimate.dictionary_bytes);
    let conclusion = if eligible_percent < WORTHWHILE_PERCENT {
        "Compression would not help: collections, and very short or long strings, stay plain.\n"
    } else if estimate.measured_strings < MEASURED_COUNT_MIN {
        "The estimate is rough, because the sample has few strings.\n"
    } else if percent(saved_bytes, estimate.eligible_bytes) < WORTHWHILE_PERCENT {
        "They hardly shrink: clients may have compressed or encrypted them already.\n"
    } else {
        HOW_TO_CHANGE
    };
    format!(
        "Strings of a suitable length take {eligible_percent:.0}% of the plain memory.\n{conclusion}"
    )
}

/// The cells MEMORY, SAVED and RATIO.
fn format_gain(plain_bytes: u64, stored_bytes: u64) -> [String; 3] {
    let saved_bytes = plain_bytes.saturating_sub(stored_bytes);
    [
        format_bytes(stored_bytes as f64),
        format!("{} ({:.0}%)", format_bytes(saved_bytes as f64), percent(saved_bytes, plain_bytes)),
        format!("{:.2}", compression_ratio(plain_bytes, stored_bytes)),
    ]
}

fn percent(part: u64, whole: u64) -> f64 {
    100.0 * part as f64 / whole.max(1) as f64
}
