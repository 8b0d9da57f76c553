//! Runs a node until it leaves or is stopped.

use std::io::IsTerminal;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::Context;
use scatterhoard_node::{Config, Environment, Node, Secret, StartError, StateDir, SystemStateDir};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing::{info, warn};
use tracing_appender::non_blocking::{NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::field::MakeExt as _;
use tracing_subscriber::fmt::format::debug_fn;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::args::{LogFilter, NodeArgs};
use crate::fd_limit;
use crate::print_text;
use crate::settings::Settings;
use crate::terminal;

/// Maximum number of log lines that wait to be written. Further lines are discarded.
const LOG_LINES_MAX: usize = 10_000;

/// The usual stack of a main thread.
const STACK_BYTES: usize = 8 << 20;

/// Runs a node; returns after it has stopped.
pub(crate) fn run(args: NodeArgs) -> anyhow::Result<ExitCode> {
    let Settings { config, state_dir, threads, log } = Settings::from_args(args)?;
    // Writes the remaining lines when it is dropped.
    let _log = start_log(&log);
    let config = fd_limit::apply_fd_limit(config)?;
    let runtime = runtime().context("cannot start the runtime")?;
    let others = (1..threads).map(start_thread).collect::<Result<_, _>>();
    let others = others.with_context(|| format!("cannot start {threads} threads"))?;
    let result = runtime.block_on(serve(config, state_dir, others));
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

/// Starts the log. A separate thread writes it, because a full pipe or a slow disk would stop the node, which then
/// loses its leaderships.
fn start_log(log: &LogFilter) -> WorkerGuard {
    let writer = NonBlockingBuilder::default().buffered_lines_limit(LOG_LINES_MAX);
    let (writer, guard) = writer.finish(std::io::stderr());
    let lines = tracing_subscriber::fmt::layer()
        .fmt_fields(debug_fn(terminal::write_log_field).delimited(" "))
        .with_writer(writer)
        .with_ansi(std::io::stderr().is_terminal());
    tracing_subscriber::registry().with(lines).with(log.targets()).init();
    guard
}

async fn serve(
    config: Config,
    state_dir: Option<PathBuf>,
    others: Vec<Handle>,
) -> anyhow::Result<ExitCode> {
    let mut stop = Stop::new().context("cannot listen for signals")?;
    // With a handler, a write beyond `ulimit -f` fails, and does not end the process.
    let _file_too_large = signal(SignalKind::from_raw(rustix::process::Signal::XFSZ.as_raw()));
    let leave_timeout = config.leave_timeout;
    let loopback = config.peer.ip().is_loopback();
    let join_flags = join_flags(&config);
    let scheme = if config.tls_cert.is_some() { "https" } else { "http" };
    warn_of_settings(&config, state_dir.as_deref());
    let state_dir = state_dir.map(|dir| Arc::new(SystemStateDir::new(dir)) as Arc<dyn StateDir>);
    let listening =
        Node::listen_on(config, Environment { state_dir, ..Environment::system() }, others);
    let node = tokio::select! {
        biased;
        signal = stop.next_signal() => {
            info!(signal, "stopped before listening");
            return Ok(ExitCode::SUCCESS);
        }
        node = listening => node?,
    };
    let entered = tokio::select! {
        biased;
        signal = stop.next_signal() => {
            info!(signal, "stopped before joining the cluster");
            node.shutdown().await;
            return Ok(ExitCode::SUCCESS);
        }
        entered = node.join_or_create() => entered,
    };
    match entered {
        Ok(()) => {}
        Err(StartError::Stopped) => return Ok(ExitCode::SUCCESS),
        Err(error) => {
            node.shutdown().await;
            return Err(error.into());
        }
    }
    print_text(&start_message(&node, loopback, scheme, &join_flags));
    tokio::select! {
        biased;
        signal = stop.next_signal() => leave(&node, signal, node.stop(leave_timeout), &mut stop).await,
        () = node.leave_requested() => leave(&node, "requested", node.leave(leave_timeout), &mut stop).await,
        () = node.stopped() => {
            warn!("no longer a member of the cluster; restart this node to join again");
            node.shutdown().await;
            anyhow::bail!("removed from the cluster");
        }
    }
}

fn warn_of_settings(config: &Config, state_dir: Option<&Path>) {
    if let Some(warning) = config.secret.as_ref().and_then(Secret::warning) {
        warn!("{warning}");
    }
    if state_dir.is_none() && !config.exclusive_name && config.data_dir.is_none() {
        warn!(
            "no directory for the state file (--state-dir): after a restart this node may not find its cluster"
        );
    }
}

/// Hands over leaderships, and data that is not to stay here, then stops. A further signal stops it immediately.
async fn leave(
    node: &Node,
    reason: &'static str,
    handover: impl Future<Output = ()>,
    stop: &mut Stop,
) -> anyhow::Result<ExitCode> {
    info!(reason, "leaving; a second signal stops the process immediately");
    let leaving = async {
        handover.await;
        node.shutdown().await;
    };
    tokio::select! {
        biased;
        signal = stop.next_signal() => {
            warn!(signal, "stopped before the handover was complete");
            Ok(ExitCode::FAILURE)
        }
        () = leaving => match node.save_error() {
            Some(error) => Err(error).context("the last changes are not saved on this node"),
            None => Ok(ExitCode::SUCCESS),
        },
    }
}

/// The signals that stop a node.
struct Stop {
    terminate: Signal,
    interrupt: Signal,
}

impl Stop {
    fn new() -> std::io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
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

/// Start message: the addresses of the node, and the command to add another one.
fn start_message(node: &Node, loopback: bool, scheme: &str, join_flags: &str) -> String {
    let at = node.addresses().endpoints();
    format!(
        "hoard {} is up, node {}\n\
         \x20 redis, cluster  {}\n\
         \x20 redis, any key  {}\n\
         \x20 http            {scheme}://{}\n\
         \x20 peers           {}\n\
         join another node with\n\
         \x20 {}{join_flags}\n",
        env!("CARGO_PKG_VERSION"),
        node.id(),
        at.listen,
        at.any_key,
        at.http,
        at.peer,
        join_command(at.listen, at.peer, loopback),
    )
}

/// The command that adds another node: on this machine if other machines cannot reach this node.
fn join_command(listen: SocketAddr, peer: SocketAddr, loopback: bool) -> String {
    let port = listen.port();
    if loopback {
        // The next port. After the last one, the previous port, although neither leaves room for the peer
        // port.
        let other = port.checked_add(1).unwrap_or(port - 1);
        format!("hoard node --listen {}:{other} --join {peer}", listen.ip())
    } else {
        format!("hoard node --listen IP:{port} --join {peer}")
    }
}

/// Additional flags for the next node, so that it is admitted and has the same protection.
fn join_flags(config: &Config) -> String {
    let flags = [
        (config.secret.is_some(), " --secret-file FILE"),
        (config.requirepass.is_some(), " --requirepass PASSWORD"),
        (config.data_dir.is_some(), " --data-dir DIR"),
        (config.acl_file.is_some(), " --acl-file FILE"),
        (config.tls_cert.is_some(), " --tls-cert FILE"),
        (config.tls_key.is_some(), " --tls-key FILE"),
        (config.tls_client_ca.is_some(), " --tls-client-ca FILE"),
        (!config.protected_mode, " --protected-mode no"),
    ];
    flags.iter().filter(|(is_needed, _)| *is_needed).map(|&(_, flag)| flag).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_join_command_contains_the_flags_of_this_node() {
        let config = Config::default();
        assert_eq!(join_flags(&config), "");
        let config = Config { requirepass: Some("a".to_owned()), protected_mode: false, ..config };
        assert_eq!(join_flags(&config), " --requirepass PASSWORD --protected-mode no");
    }

    #[test]
    fn the_join_command_uses_a_reachable_address() {
        let addr = |text: &str| text.parse().unwrap();
        assert_eq!(
            join_command(addr("127.0.0.1:6379"), addr("127.0.0.1:16379"), true),
            "hoard node --listen 127.0.0.1:6380 --join 127.0.0.1:16379"
        );
        assert_eq!(
            join_command(addr("10.0.0.5:6379"), addr("10.0.0.5:16379"), false),
            "hoard node --listen IP:6379 --join 10.0.0.5:16379"
        );
    }
}
