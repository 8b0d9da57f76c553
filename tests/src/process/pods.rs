//! Pods of a StatefulSet, as processes on this machine. Each has a stable name, and a new address whenever it
//! is re-created. They resolve each other by a file that replaces `/etc/hosts` for them.

use std::fmt::Write as _;
use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use super::node::Node;
use super::{Cluster, PortBlock, Ports, create_directory};

/// A name that resolves to all pods.
const SERVICE: &str = "pods";

/// Mounts the file `$0` over `/etc/hosts`, only for the command that follows.
const MOUNT_SCRIPT: &str = r#"mount --bind "$0" /etc/hosts && exec "$@""#;

/// `unshare` options for a mount namespace: as root, and as another user where the system allows it.
const UNSHARE_OPTIONS: [&[&str]; 2] = [&["--mount"], &["--map-root-user", "--mount"]];

/// Names and addresses for the resolver of the pods.
#[derive(Clone, Debug)]
pub(super) struct Names {
    file: PathBuf,
    unshare_options: &'static [&'static str],
}

impl Names {
    /// Starts without names. `None` if this system does not allow a private `/etc/hosts`.
    fn create_empty(file: &Path) -> Option<Self> {
        let mut ways = UNSHARE_OPTIONS
            .into_iter()
            .map(|way| Self { file: file.to_owned(), unshare_options: way });
        ways.find(|names| {
            names.write(&[]);
            let trial = names.command().arg("true").stderr(Stdio::null()).status();
            trial.is_ok_and(|status| status.success())
        })
    }

    /// Returns the prefix of a command line whose program uses these names.
    pub(super) fn command(&self) -> Command {
        let mut command = Command::new("unshare");
        command.args(self.unshare_options).args(["--", "sh", "-c", MOUNT_SCRIPT]).arg(&self.file);
        command
    }

    fn write(&self, addresses: &[(String, IpAddr)]) {
        let mut text = "127.0.0.1 localhost\n".to_owned();
        for (name, ip) in addresses {
            writeln!(text, "{ip} {name} {SERVICE}").expect("a String accepts all writes");
        }
        // Written in place, not replaced: the file is mounted.
        fs::write(&self.file, text).expect("the temporary directory is writable");
    }
}

impl Cluster {
    /// Creates `count` pods that are not started, and whose names do not resolve. `None` if this system does
    /// not allow a private `/etc/hosts`.
    ///
    /// # Panics
    /// If files cannot be written.
    #[must_use]
    pub fn new_pods(count: usize) -> Option<Self> {
        let dir = create_directory();
        let Some(names) = Names::create_empty(&dir.join("hosts")) else {
            let _left_behind = fs::remove_dir_all(&dir);
            return None;
        };
        let port = Ports::for_ip(Ipv4Addr::LOCALHOST.into()).peer().port();
        let join = (0..count).map(|pod| format!("{}:{port}", pod_name(pod)));
        let join: Vec<_> = join.chain([format!("{SERVICE}:{port}")]).collect();
        let shared = ["--exclusive-name", "yes", "--min-replicas", "2", "--join", &join.join(",")]
            .map(str::to_owned);
        let nodes = (0..count).map(|pod| {
            let flags = ["--name".to_owned(), pod_name(pod)].into_iter().chain(shared.clone());
            let mut node = Node::new(&dir, pod, new_ports(), flags.collect());
            node.names = Some(names.clone());
            node
        });
        let nodes = nodes.collect();
        Some(Self { nodes, dir, block: PortBlock::reserve() })
    }

    /// Makes the names of these pods resolvable, and of no others.
    ///
    /// # Panics
    /// If the nodes are not pods.
    pub fn publish(&self, pods: &[usize]) {
        let addresses: Vec<_> =
            pods.iter().map(|&pod| (pod_name(pod), self.ports(pod).listen().ip())).collect();
        let names = self.nodes.first().and_then(|node| node.names.as_ref());
        names.expect("pods have names").write(&addresses);
    }

    /// Assigns a new address to a stopped pod, as when it is re-created on another machine.
    pub fn change_address(&mut self, pod: usize) {
        assert!(!self.nodes[pod].server.is_running(), "the pod is already running");
        self.nodes[pod].server.ports = new_ports();
    }
}

fn pod_name(pod: usize) -> String {
    format!("pod-{pod}")
}

/// Returns a loopback address that no other pod on this machine uses: concurrent processes have different
/// ids.
fn new_ports() -> Ports {
    static ADDRESSES_COUNT: AtomicU32 = AtomicU32::new(0);
    let count = ADDRESSES_COUNT.fetch_add(1, Ordering::Relaxed) % 63;
    // 127.128.0.0/9, with 17 bits of the process id.
    let own = (std::process::id() & 0x1_ffff) << 6 | count;
    let ip = Ipv4Addr::from(0x7f80_0000 | own);
    Ports::for_ip(ip.into())
}
