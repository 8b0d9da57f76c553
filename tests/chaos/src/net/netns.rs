//! Network namespace of one emulated machine. It has one device, and a sleeping process keeps it alive.

use std::fs::{self, File};
use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Command, Output, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use scatterhoard_launch::Process;

use super::{switch, tun};

/// Timeout for a process to enter its namespace.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// Environment variable that is set if this process already runs in its own network namespace.
const ISOLATED: &str = "SCATTERHOARD_CHAOS_ISOLATED";

/// Network namespace of one machine. The kernel removes it with its state when this is dropped and no process
/// is left in it.
#[derive(Debug)]
pub struct NetNamespace {
    sleeper: Process,
}

impl NetNamespace {
    /// Creates a machine at the address of an endpoint. Returns it with the file for its packets, in both
    /// directions.
    ///
    /// # Errors
    /// Missing permission, or a missing tool.
    pub fn create(endpoint: usize) -> io::Result<(Self, File)> {
        let machine = Self { sleeper: spawn_sleeper()? };
        let device = tun::open(&device_name(endpoint))?;
        let pid = machine.sleeper.id().to_string();
        run(Command::new("ip").args(["link", "set", &device_name(endpoint), "netns", &pid]))?;
        run(machine.command("sh").args(["-c", &device_setup_command(endpoint)]))?;
        Ok((machine, device))
    }

    /// Returns a command that runs a program on this machine.
    pub fn command(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/proc/{}/ns/net", self.sleeper.id())).args(["--", program]);
        command
    }
}

/// Restarts this process with the same arguments in its own network namespace, which is the clients' side of
/// the network. In the restarted process, creates the clients' device.
///
/// Uses a new network namespace if run as root, and otherwise a user namespace, where the system allows it.
///
/// # Errors
/// The reason why network namespaces are not available.
pub fn isolate() -> Result<File, String> {
    if !is_isolated() {
        return Err(restart_isolated());
    }
    open_client_device().map_err(|error| error.to_string())
}

/// Returns true if [`isolate`] has restarted this process.
pub fn is_isolated() -> bool {
    std::env::var_os(ISOLATED).is_some()
}

fn open_client_device() -> io::Result<File> {
    let device = tun::open(&device_name(0))?;
    run(Command::new("sh").args(["-c", &device_setup_command(0)]))?;
    Ok(device)
}

/// Restarts this process. Returns only on failure, with the reason.
fn restart_isolated() -> String {
    if !cfg!(target_os = "linux") {
        return "separate node networks require Linux".to_owned();
    }
    let option_sets: [&[&str]; 2] = [&["--net"], &["--user", "--map-root-user", "--net"]];
    // Checks the requirements first, because `exec` cannot be undone.
    let trial = "ip link set lo up && ip tuntap add dev hoard mode tun";
    let mut reason = String::new();
    for options in option_sets {
        match run(Command::new("unshare").args(options).args(["--", "sh", "-c", trial])) {
            Ok(()) => {
                let Ok(this) = std::env::current_exe() else {
                    return "cannot determine the path of this executable".to_owned();
                };
                let error = Command::new("unshare")
                    .args(options)
                    .arg("--")
                    .arg(this)
                    .args(std::env::args_os().skip(1))
                    .env(ISOLATED, "1")
                    .exec();
                return error.to_string();
            }
            Err(error) => reason = error.to_string(),
        }
    }
    format!("separate node networks are not available: {reason}")
}

/// Starts a sleeping process in its own network namespace. It is killed when this process exits.
fn spawn_sleeper() -> io::Result<Process> {
    let own_namespace = fs::read_link("/proc/self/ns/net")?;
    let mut command = Command::new("unshare");
    command.args(["--net", "--", "sleep", "infinity"]).process_group(0);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let sleeper = Process::spawn(&mut command)?;
    let begun = Instant::now();
    while fs::read_link(format!("/proc/{}/ns/net", sleeper.id()))? == own_namespace {
        if begun.elapsed() > START_TIMEOUT {
            return Err(io::Error::new(
                io::ErrorKind::TimedOut,
                "network namespace not created in time",
            ));
        }
        thread::sleep(Duration::from_millis(1));
    }
    Ok(sleeper)
}

/// Name of the device of an endpoint. Unique, because it is created in the namespace of the clients' device.
fn device_name(endpoint: usize) -> String {
    format!("hoard{endpoint}")
}

/// Shell command that configures and activates the device of an endpoint.
fn device_setup_command(endpoint: usize) -> String {
    let (name, address) = (device_name(endpoint), switch::address(endpoint));
    format!(
        "ip link set lo up && ip address add {address}/24 dev {name} && \
         ip link set {name} up mtu 1500 txqueuelen 1000"
    )
}

fn run(command: &mut Command) -> io::Result<()> {
    let Output { status, stderr, .. } = command.stdin(Stdio::null()).output()?;
    if status.success() {
        return Ok(());
    }
    let message = String::from_utf8_lossy(&stderr);
    let program = command.get_program().display();
    Err(io::Error::other(format!(
        "{program}: {}",
        message.trim().lines().last().unwrap_or("failed")
    )))
}
