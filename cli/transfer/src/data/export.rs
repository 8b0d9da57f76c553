//! `hoard export`: writes all databases and functions of a cluster into an RDB file, which a node encodes.

mod file;

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context as _, anyhow, bail, ensure};
use scatterhoard_resp::Value;
use signal_hook::consts::{SIGINT, SIGTERM};

use self::file::PartialFile;
use crate::data::transfer::connection::Connection;
use crate::data::transfer::endpoint::Endpoint;
use crate::data::transfer::report::counted;
use crate::data::transfer::server_info;
use crate::options::ExportOptions;
use crate::output::numbers::format_bytes;
use crate::output::{progress, terminal};
use crate::remote::any_key;
use crate::remote::redis_connection::{self, RedisConnection};
use crate::suspension::repeat_if_suspended;
use crate::{print_text, usage_error};

/// The sums over all replies.
#[derive(Default)]
struct Totals {
    written_count: u64,
    skipped_count: u64,
    tagged_count: u64,
    bytes: u64,
    /// Keys of the cluster port that the file lacks, if the node reports them.
    sharded_count: Option<u64>,
}

/// `hoard export`.
pub fn run(args: &ExportOptions) -> anyhow::Result<ExitCode> {
    let from = match any_key::parse(args.from.as_slice(), "--from") {
        Ok(from) => args.admin.endpoints(from)?.pop(),
        Err(error) => return Ok(usage_error(&error)),
    };
    let path = args.file.display();
    let Totals { written_count, skipped_count, tagged_count, bytes, .. } =
        export(args, from.as_ref()).with_context(|| format!("{path} was not written"))?;
    let keys = |count| counted(count, "key", "keys");
    if tagged_count > 0 {
        warn(&format!(
            "Redis and Valkey ignore the tags of {}; `hoard import` restores them",
            keys(tagged_count)
        ));
    }
    let skipped = if skipped_count > 0 {
        format!("; left out {}", keys(skipped_count))
    } else {
        String::new()
    };
    let size = format_bytes(bytes as f64);
    print_text(&format!("exported {} to {path} ({size}){skipped}\n", keys(written_count)));
    Ok(ExitCode::SUCCESS)
}

fn export(args: &ExportOptions, from: Option<&Endpoint>) -> anyhow::Result<Totals> {
    let mut connection = connect(args, from)?;
    let omits_sharded = server_info::setting(&mut connection, "any-key-database-0")
        .is_ok_and(|it| it == "unsharded")
        && server_info::setting(&mut connection, "sharded-database").unwrap_or_default().is_empty();
    let mut first = Some(RedisConnection::new(connection)?);
    // A signal must not leave the temporary file behind.
    let is_interrupted = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&is_interrupted))?;
    }
    let check_running = || {
        ensure!(!is_interrupted.load(Ordering::Relaxed), "interrupted");
        Ok(())
    };
    // A node ends an export that is not read, and may close an idle connection.
    repeat_if_suspended(|| {
        check_running()?;
        let mut node = first.take().map_or_else(
            || {
                warn("the export has failed after a suspension of this process; starting again");
                RedisConnection::new(connect(args, from)?)
            },
            Ok,
        )?;
        node.client.cancel_on(Arc::clone(&is_interrupted));
        let mut file = PartialFile::create(&args.file)?;
        let totals =
            begin(&mut node, args).and_then(|()| receive(&mut node, &mut file, &is_interrupted));
        check_running()?;
        let totals = totals?;
        if totals.sharded_count.map_or(omits_sharded, |count| count > 0) {
            leave_out_sharded(totals.sharded_count, args)?;
        }
        file.complete().map(|()| totals)
    })
}

/// A file has one database 0, and the cluster has two. `count` is `None` if the node could not count the keys.
fn leave_out_sharded(count: Option<u64>, args: &ExportOptions) -> anyhow::Result<()> {
    let keys = count.map_or("uncounted keys".to_owned(), |it| counted(it, "key", "keys"));
    let reason = format!(
        "database 0 of the file is that of the any-key port, and that of the cluster port has {keys}"
    );
    ensure!(
        args.skip_unsupported,
        "{reason}; `hoard backup` keeps both. Or add --skip-unsupported, and export the second one with \
         `redis-cli --cluster backup`"
    );
    warn(&format!("left out: {reason}"));
    Ok(())
}

fn connect(args: &ExportOptions, from: Option<&Endpoint>) -> anyhow::Result<Connection> {
    match from {
        Some(node) => Ok(Connection::open(node)?),
        None => repeat_if_suspended(|| redis_connection::find(&args.admin))
            .map_err(|error| anyhow!("{error:#}; --from takes any address that clients use")),
    }
}

fn begin(node: &mut RedisConnection, args: &ExportOptions) -> anyhow::Result<()> {
    let version = args.version.map(|it| it.to_string());
    let mut words: Vec<&[u8]> = vec![b"HOARD.EXPORT", b"BEGIN"];
    words.extend(version.iter().flat_map(|it| [b"VERSION", it.as_bytes()]));
    words.extend(args.skip_unsupported.then_some(&b"SKIP"[..]));
    node.call(&words).map(drop).context("the node refused the export")
}

fn receive(
    node: &mut RedisConnection,
    file: &mut PartialFile,
    is_interrupted: &AtomicBool,
) -> anyhow::Result<Totals> {
    let bar = progress::bar("exporting {wide_bar} {pos} of {len} keys, {msg}, {elapsed}");
    let (mut totals, mut is_last) = (Totals::default(), false);
    while !is_last && !is_interrupted.load(Ordering::Relaxed) {
        let Value::Map(fields) = node.call(&[b"HOARD.EXPORT", b"NEXT"])? else {
            bail!("the node sent an unexpected reply");
        };
        for (name, value) in fields {
            let Value::Bulk(name) = name else { continue };
            match (&name[..], value) {
                (b"found", Value::Integer(count)) => bar.inc_length(count.unsigned_abs()),
                (b"written", Value::Integer(count)) => totals.written_count += count.unsigned_abs(),
                (b"tagged", Value::Integer(count)) => totals.tagged_count += count.unsigned_abs(),
                (b"sharded", Value::Integer(count)) => {
                    totals.sharded_count = Some(count.unsigned_abs());
                }
                (b"last", Value::Integer(flag)) => is_last = flag != 0,
                (b"skipped", Value::Array(sentences)) => {
                    totals.skipped_count += sentences.len() as u64;
                    for sentence in sentences {
                        let Value::Bulk(text) = sentence else { continue };
                        bar.suspend(|| {
                            warn(&format!("left out: {}", String::from_utf8_lossy(&text)))
                        });
                    }
                }
                (b"bytes", Value::Bulk(bytes)) => {
                    totals.bytes += bytes.len() as u64;
                    file.append(&bytes)?;
                }
                _ => {}
            }
        }
        bar.set_position(totals.written_count + totals.skipped_count);
        bar.set_message(format_bytes(totals.bytes as f64));
    }
    Ok(totals)
}

fn warn(text: &str) {
    eprintln!("hoard: {}", terminal::plain_line(text));
}
