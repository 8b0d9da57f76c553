//! `hoard persistence`: shows or changes the mode, and describes the data folders of the members.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, bail};
use scatterhoard_api::{DataFolder, PersistenceStatus, Status};
use scatterhoard_node::PersistenceMode;
use tokio::time::Instant;

use crate::args::PersistenceArgs;
use crate::output::format::format_table;
use crate::output::numbers::{format_bytes, format_duration};
use crate::output::{progress, terminal};
use crate::remote::http_client::HttpClient;
use crate::{admin, print_text};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Time after which the command stops waiting for a node that does not answer, or that shows another mode.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// Interval between two lines about the progress, without a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) fn run(args: &PersistenceArgs) -> anyhow::Result<ExitCode> {
    let client = &admin::connect(&args.admin)?;
    let Some(mode) = args.mode else {
        let (status, folders) = load(client)?;
        print_text(&[describe(&status), table(&folders), problems(&folders)].concat());
        return Ok(ExitCode::SUCCESS);
    };
    if mode == PersistenceMode::Off && !args.yes {
        bail!(
            "off deletes the data files of all members, so the keys are only in memory; confirm with --yes"
        );
    }
    let response = admin::post(client, &format!("/api/persistence?mode={mode}"))?;
    match response.status {
        200..300 => follow(client, mode, args.wait.map_or(Duration::MAX, |it| it.0)),
        _ => admin::response_error(client, &response),
    }
}

fn load(client: &HttpClient) -> anyhow::Result<(PersistenceStatus, Vec<DataFolder>)> {
    let response = admin::get(client, "/api/status?cluster")?;
    if response.status != 200 {
        return admin::response_error(client, &response);
    }
    let status: Status = admin::decode(&response.text, terminal::make_plain)?;
    let details = status.details.ok_or_else(|| admin::not_member(&status.not_ready))?;
    Ok((details.persistence.context(admin::MISSING_FIELD)?, status.data_folders))
}

/// Waits until the promise of the mode holds.
fn follow(client: &HttpClient, mode: PersistenceMode, wait: Duration) -> anyhow::Result<ExitCode> {
    let spinner = progress::bar("{spinner} {elapsed} {wide_msg}");
    let [started, mut answered_at, mut printed_at] = [Instant::now(); 3];
    loop {
        let state = match load(client) {
            Ok((status, _)) if status.mode != mode.name() => {
                format!("the mode is now {}", status.mode)
            }
            Ok((status, _)) if status.promised == status.mode => {
                spinner.finish_and_clear();
                print_text(&describe(&status));
                return Ok(ExitCode::SUCCESS);
            }
            Ok((status, _)) => {
                answered_at = Instant::now();
                format!("the change waits for {}", status.waits_for.join("; "))
            }
            Err(error) => terminal::plain_line(&format!("{error:#}")),
        };
        if started.elapsed() >= wait || answered_at.elapsed() >= SILENCE_MAX {
            bail!("persistence was set to {mode}, but {state}");
        }
        if spinner.is_hidden() && printed_at.elapsed() >= LINE_INTERVAL {
            printed_at = Instant::now();
            print_text(&format!("{state}\n"));
        }
        spinner.set_message(state);
        spinner.tick();
        progress::pause(POLL_INTERVAL);
    }
}

/// The mode and the progress of its change, as lines.
pub(crate) fn describe(status: &PersistenceStatus) -> String {
    let waits = status.waits_for.iter().map(|it| format!("  waits for {it}\n"));
    format!("{}\n{}", status.text, String::from_iter(waits))
}

/// An empty line and a table, if there are folders.
pub(crate) fn table(folders: &[DataFolder]) -> String {
    if folders.is_empty() {
        return String::new();
    }
    let mut titles = vec!["MEMBER", "DATA FOLDER", "FILES", "FREE", "NOT SYNCED"];
    titles.extend(folders.iter().any(|it| it.last_error.is_some()).then_some("LAST ERROR"));
    let rows = folders.iter().map(|it| {
        vec![
            it.member.clone(),
            it.path.clone(),
            format_bytes(it.bytes as f64),
            it.free_bytes.map_or_else(|| "-".to_owned(), |bytes| format_bytes(bytes as f64)),
            if it.lag_ms == 0 {
                "-".to_owned()
            } else {
                format_duration(it.lag_ms as f64 * 1000.0)
            },
            it.last_error.clone().unwrap_or_default(),
        ]
    });
    format!("\n{}", format_table(&titles, rows))
}

/// The loads, the faults and their effect, as lines.
fn problems(folders: &[DataFolder]) -> String {
    let lines = folders.iter().flat_map(|folder| {
        folder
            .loading
            .iter()
            .chain(&folder.problems)
            .map(|text| format!("{}: {text}\n", folder.member))
    });
    let mut ids = Vec::from_iter(folders.iter().flat_map(|it| &it.rejecting));
    ids.sort_unstable();
    let ids = String::from_iter(ids.iter().map(|id| format!(" p{id}")));
    lines
        .chain((!ids.is_empty()).then(|| format!("writes rejected because of disks:{ids}\n")))
        .collect()
}
