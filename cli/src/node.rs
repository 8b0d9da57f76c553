//! Runs a node until it leaves or is stopped.

mod default_folder;
mod fd_limit;
mod log;
mod start_message;
mod supervisor;
mod takeover;

use std::cell::Cell;
use std::convert::Infallible;
use std::ops::ControlFlow;
use std::path::Path;
use std::pin::pin;
use std::process::ExitCode;
use std::sync::{Arc, Once};
use std::time::Duration;

use anyhow::Context;
use scatterhoard_node::settings::Config;
use scatterhoard_node::storage::FoundFiles;
use scatterhoard_node::{Environment, Node, Secret, StartError, StateDir, SystemStateDir};
use signal_hook::consts::SIGHUP;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;
use tracing::{Level, error, info, warn};

use self::log::Log;
use self::supervisor::{PidFile, Systemd};
use crate::args::{LogFormat, NodeArgs};
use crate::config::settings::Settings;
use crate::shell::unknown_variables;
use crate::{allocator, exit_code, print_text};

/// Interval at which a long start asks systemd for another minute.
const EXTENSION_INTERVAL: Duration = Duration::from_secs(5);

/// The usual stack of a main thread.
const STACK_BYTES: usize = 8 << 20;

/// Runs a node; returns after it has stopped.
pub(crate) fn run(args: NodeArgs) -> anyhow::Result<ExitCode> {
    // As Redis, a node survives SIGHUP, which a shell sends when its terminal closes. Nothing reads the flag.
    signal_hook::flag::register(SIGHUP, Arc::default()).context("cannot ignore SIGHUP")?;
    let settings = Settings::from_args(args)?;
    let log = Log::start(&settings.log, settings.log_format, settings.log_file.as_deref())?;
    let logs_messages = settings.logs_messages();
    let has_log_file = settings.log_file.is_some();
    match run_with_log(settings, &log) {
        Err(error) if logs_messages && tracing::enabled!(Level::ERROR) => {
            error!("{error:#}");
            if has_log_file { Err(error) } else { Ok(exit_code(&error)) }
        }
        result => result,
    }
}

fn run_with_log(mut settings: Settings, log: &Log) -> anyhow::Result<ExitCode> {
    unknown_variables::warnings().iter().for_each(|warning| warn!("{warning}"));
    settings.notices.iter().for_each(|notice| warn!("{notice}"));
    settings.config = fd_limit::apply_fd_limit(settings.config)?;
    default_folder::move_to_data_dir(&settings)?;
    let (files, threads) = (takeover::examine(&mut settings)?, settings.threads);
    let runtime = runtime().context("cannot start the runtime")?;
    let others = (1..threads).map(start_thread).collect::<Result<_, _>>();
    let others = others.with_context(|| format!("cannot start {threads} threads"))?;
    let result = runtime.block_on(serve(&settings, files, log, others));
    // Do not wait for threads that access the disk.
    runtime.shutdown_background();
    result
}

/// Each thread has its own runtime. Work stealing needs more CPU per command, and makes batches smaller.
fn runtime() -> std::io::Result<Runtime> {
    Builder::new_current_thread().enable_all().build()
}

/// Starts a further thread, which runs until the process ends.
fn start_thread(number: usize) -> std::io::Result<Handle> {
    let runtime = runtime()?;
    let handle = runtime.handle().clone();
    let thread =
        std::thread::Builder::new().name(format!("hoard-{number}")).stack_size(STACK_BYTES);
    thread.spawn(move || runtime.block_on(std::future::pending::<()>()))?;
    Ok(handle)
}

async fn serve(
    settings: &Settings,
    mut files: Option<FoundFiles>,
    log: &Log,
    others: Vec<Handle>,
) -> anyhow::Result<ExitCode> {
    let mut stop = Stop::new().context("cannot listen for signals")?;
    // With a handler, a write beyond `ulimit -f` fails, and does not end the process.
    let _file_too_large = signal(SignalKind::from_raw(rustix::process::Signal::XFSZ.as_raw()));
    let mut config = settings.config.clone();
    loop {
        match run_node(settings, config, &mut files, log, others.clone(), &mut stop).await? {
            ControlFlow::Break(code) => return Ok(code),
            ControlFlow::Continue(next) => config = next,
        }
    }
}

/// The end of the process, or the settings of a node that joins in place of a removed one.
type Ending = ControlFlow<ExitCode, Config>;

async fn run_node(
    settings: &Settings,
    mut config: Config,
    files: &mut Option<FoundFiles>,
    log: &Log,
    others: Vec<Handle>,
    stop: &mut Stop,
) -> anyhow::Result<Ending> {
    let state_dir = settings.state_dir.clone();
    let systemd = Systemd::from_environment();
    warn_of_settings(&config, state_dir.as_deref());
    let state_dir = state_dir.map(|dir| Arc::new(SystemStateDir::new(dir)) as Arc<dyn StateDir>);
    let environment = Environment { state_dir, ..Environment::system() };
    config.unloaded_folder = default_folder::unloaded(settings);
    let listening = match default_folder::open(settings)? {
        None => Node::listen_on(config.clone(), environment, others),
        disk => Node::listen_with_disk(config.clone(), environment, others, disk),
    };
    let node = tokio::select! {
        biased;
        signal = stop.first_request() => {
            info!(signal, "stopped before listening");
            return Ok(Ending::Break(ExitCode::SUCCESS));
        }
        node = listening => node?,
    };
    add_listeners(&node, settings, log);
    stop.command = settings.config.replaces_redis.then(|| node.accept_shutdown());
    let _pid_file = settings.pid_file.as_deref().and_then(PidFile::create);
    let entered = tokio::select! {
        biased;
        signal = stop.first_request() => {
            match node.is_importing() {
                true => info!(signal, "stopped before the import was finished; the next start repeats it"),
                false => info!(signal, "stopped before joining the cluster"),
            }
            node.shutdown().await;
            return Ok(Ending::Break(ExitCode::SUCCESS));
        }
        entered = without_timeout(&systemd, enter(&node, files, settings)) => entered,
    };
    match entered {
        Ok(()) => {}
        Err(error) if matches!(error.downcast_ref(), Some(StartError::Stopped)) => {
            let Some(next) = node.config_to_rejoin(config) else {
                return Ok(Ending::Break(ExitCode::SUCCESS));
            };
            node.shutdown().await;
            return Ok(Ending::Continue(next));
        }
        Err(error) => {
            node.shutdown().await;
            return Err(error);
        }
    }
    if settings.log_format == LogFormat::Text {
        print_text(&start_message::text(&node, settings));
    }
    if settings.logs_messages() {
        info!(addresses = %node.addresses(), "node is up");
    }
    systemd.notify("READY=1");
    serve_as_member(&node, settings, stop).await
}

fn add_listeners(node: &Node, settings: &Settings, log: &Log) {
    node.on_log_level(log.level_setter());
    if let Some(allocator) = allocator::for_defragmentation() {
        node.defragment_with(allocator);
    }
    if let Some(source) = settings.user_source.clone() {
        node.on_acl_load(move || source.read());
    }
}

/// Writes the line for launchers where Redis would, when the keys are served. A node that joins again does not repeat it.
async fn announce(node: &Node, settings: &Settings) -> Infallible {
    static ANNOUNCED: Once = Once::new();
    node.serving().await;
    let line = start_message::ready_line(&settings.config);
    ANNOUNCED.call_once(|| match settings.logs_messages() {
        true => info!("{line}"),
        false => print_text(&format!("{line}\n")),
    });
    std::future::pending().await
}

/// Serves until a signal, a request to leave, or the removal from the cluster.
async fn serve_as_member(
    node: &Node,
    settings: &Settings,
    stop: &mut Stop,
) -> anyhow::Result<Ending> {
    let config = &settings.config;
    let leave_timeout = config.leave_timeout;
    let is_leaving = Cell::new(false);
    let requested_leave = async {
        node.leave_requested().await;
        is_leaving.set(true);
        info!(reason = "requested", "leaving");
        node.leave_when_dispensable(leave_timeout).await;
    };
    // The removal is a step of leaving.
    let removal = async {
        node.stopped().await;
        if is_leaving.get() {
            std::future::pending().await
        }
    };
    tokio::select! {
        biased;
        signal = stop.first_request() => {
            info!(reason = signal, "leaving; a second signal stops the process immediately");
            let code = finish(node, node.stop(leave_timeout), stop).await?;
            default_folder::remove_if_empty(node, settings);
            Ok(Ending::Break(code))
        }
        () = requested_leave => finish(node, async {}, stop).await.map(Ending::Break),
        never = announce(node, settings) => match never {},
        () = removal => {
            node.shutdown().await;
            if let Some(reason) = node.fork_reason() {
                anyhow::bail!("removed from the cluster: {reason}");
            }
            if let Some(config) = node.config_to_rejoin(config.clone()) {
                warn!("the cluster has replaced this node while it was unreachable; joining again");
                return Ok(Ending::Continue(config));
            }
            warn!("no longer a member of the cluster; restart this node to join again");
            anyhow::bail!("removed from the cluster");
        }
    }
}

/// Joins or creates a cluster. A new one gets the keys of the files.
async fn enter(
    node: &Node,
    files: &mut Option<FoundFiles>,
    settings: &Settings,
) -> anyhow::Result<()> {
    node.join_or_create().await?;
    default_folder::set_aside_if_unused(settings);
    let Some(files) = files.take() else { return Ok(()) };
    takeover::run(node, files, settings).await
}

/// Keeps systemd from ending a start that takes long. An import would begin again each time.
async fn without_timeout<T>(systemd: &Systemd, start: impl Future<Output = T>) -> T {
    let mut start = pin!(start);
    loop {
        match tokio::time::timeout(EXTENSION_INTERVAL, &mut start).await {
            Ok(result) => return result,
            Err(_) => systemd.notify("EXTEND_TIMEOUT_USEC=60000000"),
        }
    }
}

fn warn_of_settings(config: &Config, state_dir: Option<&Path>) {
    if let Some(warning) = config.secret.as_ref().and_then(Secret::warning) {
        warn!("{warning}");
    }
    if config.requirepass.as_ref().is_some_and(|it| it.ends_with(['\n', '\r'])) {
        warn!(
            "the password (--requirepass) ends with a line break, which clients must send too; `echo` without -n adds one"
        );
    }
    if state_dir.is_none() && !config.exclusive_name && config.data_dir.is_none() {
        warn!(
            "no directory for the state file (--state-dir): after a restart this node may not find its cluster"
        );
    }
}

/// Hands over leaderships, and data that is not to stay here, then stops. A further signal stops it immediately.
async fn finish(
    node: &Node,
    handover: impl Future<Output = ()>,
    stop: &mut Stop,
) -> anyhow::Result<ExitCode> {
    let leaving = async {
        handover.await;
        node.shutdown().await;
    };
    tokio::select! {
        biased;
        signal = stop.further_signal() => {
            warn!(signal, "stopped before the handover was complete");
            Ok(ExitCode::FAILURE)
        }
        () = leaving => match (node.save_error(), node.dropped_partitions()) {
            (Some(error), _) => Err(error).context("the last changes are not saved on this node"),
            (None, Some(partitions)) => {
                anyhow::bail!("stopped with the last copy of {partitions}: no other node could take it")
            }
            (None, None) => Ok(ExitCode::SUCCESS),
        },
    }
}

/// The signals and the command that stop a node.
struct Stop {
    terminate: Signal,
    interrupt: Signal,
    command: Option<watch::Receiver<bool>>,
    is_by_command: bool,
}

impl Stop {
    fn new() -> std::io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            command: None,
            is_by_command: false,
        })
    }

    /// Waits for a signal or for `SHUTDOWN`, and returns its name.
    async fn first_request(&mut self) -> &'static str {
        let mut command = self.command.clone();
        tokio::select! {
            biased;
            signal = self.next_signal() => signal,
            Some(()) = async { command.as_mut()?.changed().await.ok() } => {
                self.is_by_command = true;
                "SHUTDOWN"
            }
        }
    }

    /// Waits for a signal that ends a handover. The first after `SHUTDOWN` does not: supervisors send it after their stop script.
    async fn further_signal(&mut self) -> &'static str {
        if self.is_by_command {
            self.next_signal().await;
        }
        self.next_signal().await
    }

    /// Waits for the next signal and returns its name.
    async fn next_signal(&mut self) -> &'static str {
        tokio::select! {
            biased;
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}
