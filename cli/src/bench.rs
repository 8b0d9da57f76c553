//! `hoard bench`: measures throughput and latency of a server or cluster with the Redis protocol.
//!
//! Results are printed on stdout; notices and progress on stderr.

mod report;

use std::io::ErrorKind;
use std::net::ToSocketAddrs;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, anyhow, bail, ensure};
use scatterhoard_load::{
    Command, Control, KeyOrder, Load, LoadError, Outcome, Pacing, Session, StopWhen, Topology,
    Workload,
};
use scatterhoard_tls::{ClientTls, SettingNames};
use scatterhoard_transfer::options::TlsOptions;
use scatterhoard_url::{RemoteAddr, Url, UrlError};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;

use self::report::{Measurement, Report};
use crate::args::{BenchArgs, BenchCommand};
use crate::output::progress;
use crate::print_text;
use crate::units::ByteSize;

/// Exit code after Ctrl-C, as in shells.
const EXIT_INTERRUPTED: u8 = 130;

/// Limit for the values in flight, which are all in the send buffers of this process.
const IN_FLIGHT_MAX: ByteSize = ByteSize(4 << 30);

/// Resolution of the progress bar.
const PROGRESS_STEPS: u64 = 1000;

pub(crate) fn run(args: &BenchArgs) -> anyhow::Result<ExitCode> {
    let (Url { addr: server, has_tls, .. }, session) =
        parse_server(args).context("invalid server")?;
    let tls = TlsOptions::from(&args.tls)
        .with_scheme(has_tls)
        .load(&[server.to_string()], &SettingNames::FLAGS)?;
    let load = load(args, Command::Set);
    ensure!(
        args.value_size.0 * load.pipeline * load.clients as u64 <= IN_FLIGHT_MAX.0,
        "the product of --clients, --pipeline and --value-size is more than {IN_FLIGHT_MAX}"
    );
    // If the limit stays too low, connecting reports it.
    let _optional = rlimit::increase_nofile_limit(u64::MAX);
    let bench = Bench {
        args,
        topology: discover(&server, &session, tls.as_ref())?,
        interrupted: watch_ctrl_c()?,
    };
    let mut report = Report::new(args, &server, &load, &bench.topology);
    let afterwards = if args.keep_keys { "keeps them" } else { "deletes them at the end" };
    eprintln!("{}", report.settings());
    eprintln!(
        "This run writes up to {} keys named {}*, and {afterwards}.\n",
        load.workload.keys, args.prefix
    );

    let measured = bench.measure_all(&mut report.results);
    report.interrupted = bench.is_interrupted();
    print_text(&if args.json {
        serde_json::to_string_pretty(&report)? + "\n"
    } else {
        report.text()
    });
    let deleted = if args.keep_keys { Ok(()) } else { bench.delete_keys() };
    if deleted.is_err() {
        eprintln!("Keys named {}* may remain.", args.prefix);
    }
    measured.and(deleted)?;
    if report.interrupted {
        return Ok(EXIT_INTERRUPTED.into());
    }
    report.results.iter().try_for_each(|result| check_replies(&result.outcome))?;
    Ok(ExitCode::SUCCESS)
}

/// Combines the URL with the flags. Credentials in the URL have precedence over the variables.
fn parse_server(args: &BenchArgs) -> Result<(Url, Session), UrlError> {
    let url: Url = args.server.parse()?;
    let mut user = args.user.clone();
    let mut password = args.password.clone().filter(|password| !password.is_empty());
    if let Some(credentials) = &url.credentials {
        if !credentials.password.is_empty() && password == std::env::var("HOARD_REQUIREPASS").ok() {
            password = None;
        }
        if credentials.user.is_some() && user == std::env::var("HOARD_USER").ok() {
            user = None;
        }
        credentials.merge_into(&mut user, &mut password)?;
    }
    if user.is_some() {
        // A user without a password still needs `AUTH`.
        password.get_or_insert_default();
    }
    if url.database.zip(args.database).is_some_and(|(in_url, in_flag)| in_url != in_flag) {
        return Err(UrlError::Conflict("database"));
    }
    let database = url.database.or(args.database).unwrap_or(0);
    Ok((url, Session { user, password, database }))
}

/// Contacts the addresses of the server until one accepts the connection.
fn discover(
    server: &RemoteAddr,
    session: &Session,
    tls: Option<&ClientTls>,
) -> anyhow::Result<Topology> {
    let server = server.to_string();
    let mut failure = None;
    for address in server.to_socket_addrs().with_context(|| format!("cannot resolve {server}"))? {
        match Topology::discover_with_tls(address, &server, session.clone(), tls.cloned()) {
            Err(LoadError::Connection(address, cause)) => {
                // A server that has accepted the connection explains more than an address without one.
                let is_reached =
                    matches!(cause.kind(), ErrorKind::Other | ErrorKind::ConnectionReset);
                let error = anyhow!(LoadError::Connection(address, cause));
                failure = match (is_reached, tls) {
                    (true, None) => Some(anyhow!("{error:#}; if the port requires TLS, use --tls")),
                    (true, Some(_)) => Some(error),
                    (false, _) => failure.or(Some(error)),
                };
            }
            Err(LoadError::Rejected { reply, .. }) if reply.starts_with("NOAUTH") => {
                bail!("{server} needs a password: use --password or HOARD_REQUIREPASS");
            }
            Err(LoadError::Rejected { reply, .. }) if reply.ends_with("in cluster mode") => {
                bail!(
                    "{server} is a cluster with only database 0: leave out --database, or use the any-key port of Scatterhoard"
                );
            }
            Err(error @ LoadError::Protocol(_)) => bail!("{server} is not a Redis port: {error}"),
            result => {
                let topology = result.with_context(|| format!("cannot use {server}"))?;
                return Ok(topology.with_independent_requests());
            }
        }
    }
    Err(failure.unwrap_or_else(|| anyhow!("{server} has no address")))
}

/// Returns a flag that SIGTERM or the first Ctrl-C sets. A further Ctrl-C stops the process.
fn watch_ctrl_c() -> std::io::Result<Arc<AtomicBool>> {
    let interrupted = Arc::new(AtomicBool::new(false));
    flag::register_conditional_shutdown(SIGINT, EXIT_INTERRUPTED.into(), interrupted.clone())?;
    flag::register(SIGINT, interrupted.clone())?;
    flag::register(SIGTERM, interrupted.clone())?;
    Ok(interrupted)
}

fn load(args: &BenchArgs, command: Command) -> Load {
    Load {
        workload: Workload {
            command,
            key_prefix: args.prefix.clone(),
            keys: args.keys.into_number(),
            order: KeyOrder::Random,
            value_bytes: usize::try_from(args.value_size.0).expect("limited when parsed"),
            seed: 1,
        },
        clients: args.clients.into_number(),
        pipeline: args.pipeline.into_number(),
        pacing: args.rate.map_or(Pacing::ClosedLoop, |rate| Pacing::OpenLoop(rate.into_number())),
        until: args
            .requests
            .map_or(StopWhen::Elapsed(args.duration.0), |it| StopWhen::Requests(it.get())),
    }
}

fn check_replies(outcome: &Outcome) -> anyhow::Result<()> {
    ensure!(outcome.errors.is_empty(), "requests failed: {}", report::format_errors(outcome));
    Ok(())
}

struct Bench<'a> {
    args: &'a BenchArgs,
    topology: Topology,
    interrupted: Arc<AtomicBool>,
}

impl Bench<'_> {
    fn is_interrupted(&self) -> bool {
        self.interrupted.load(Ordering::Relaxed)
    }

    fn measure_all(&self, results: &mut Vec<Measurement>) -> anyhow::Result<()> {
        for command in &self.args.commands {
            let (name, load) = match command {
                BenchCommand::Set => ("SET", load(self.args, Command::Set)),
                BenchCommand::Get => ("GET", load(self.args, Command::Get)),
            };
            if *command == BenchCommand::Get && !self.is_interrupted() {
                let fill = Load::for_each_key(Command::Set, &load.workload);
                let outcome = self.run_load("writing keys", &fill, &self.interrupted)?;
                check_replies(&outcome).context("cannot write the keys for GET")?;
            }
            if self.is_interrupted() {
                break;
            }
            let outcome = self.run_load(name, &load, &self.interrupted)?;
            results.push(Measurement { command: name, outcome });
        }
        Ok(())
    }

    /// Deletes the keys, also after the first Ctrl-C.
    fn delete_keys(&self) -> anyhow::Result<()> {
        let load = Load::for_each_key(Command::Delete, &load(self.args, Command::Delete).workload);
        let outcome = self.run_load("deleting keys", &load, &AtomicBool::new(false));
        outcome.and_then(|outcome| check_replies(&outcome)).context("cannot delete the keys")
    }

    /// Runs a load with a progress bar, until it is complete or `stop` is set.
    fn run_load(
        &self,
        title: &'static str,
        load: &Load,
        stop: &AtomicBool,
    ) -> anyhow::Result<Outcome> {
        // The cluster may have changed during the previous load.
        let topology = self.topology.rediscover();
        let bar = progress::bar("{prefix} {bar:20} {percent:>3} %  {wide_msg}").with_prefix(title);
        bar.set_length(PROGRESS_STEPS);
        // Writes in flight get half a second, so that they do not arrive after the deletion of their keys.
        let mut stopping = std::iter::repeat_n(Control::Finish, 5);
        let outcome = scatterhoard_load::run(load, &topology, |tally| {
            if !bar.is_hidden() {
                let outcome = tally.outcome();
                bar.set_position((completed_share(load, &outcome) * PROGRESS_STEPS as f64) as u64);
                bar.set_message(report::format_progress(&outcome));
            }
            if stop.load(Ordering::Relaxed) {
                stopping.next().unwrap_or(Control::Abort)
            } else {
                Control::Continue
            }
        });
        bar.finish_and_clear();
        Ok(outcome?)
    }
}

fn completed_share(load: &Load, outcome: &Outcome) -> f64 {
    match load.until {
        StopWhen::Requests(requests) => outcome.requests as f64 / requests as f64,
        StopWhen::Elapsed(time) => outcome.seconds / time.as_secs_f64(),
    }
}
