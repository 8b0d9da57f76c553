//! A temporary PostgreSQL server, and a pooler in front of it.

use std::fs::{self, File, Permissions};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use tempfile::TempDir;

use crate::ports::PortBlock;

/// Interval between two checks of the server, and their maximum number: much more than it needs.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const POLLS_MAX: u32 = 1200;

/// A PostgreSQL server of this test. It listens on a Unix socket in its directory, and is stopped when this is dropped.
///
/// Needs Debian's package `postgresql`. The server does not run as root, but as the user that the package has created.
#[derive(Debug)]
pub struct Postgres {
    directory: TempDir,
    programs: PathBuf,
    /// `None`: that of the test.
    user: Option<u32>,
    /// `None` after [`Self::kill`].
    server: Option<Child>,
    /// `None`: no port for TLS.
    ports: Option<PortBlock>,
}

/// PgBouncer in transaction mode, on loopback. It is stopped when this is dropped. Needs Debian's package `pgbouncer`.
#[derive(Debug)]
pub struct Pooler {
    ports: PortBlock,
    process: Child,
}

impl Postgres {
    /// Creates an empty database and starts a server for it.
    ///
    /// # Panics
    /// If PostgreSQL is not installed, or does not start.
    #[must_use]
    pub fn start() -> Self {
        Self::start_with(None)
    }

    /// As [`Self::start`]. The server also listens on loopback, where it accepts only TLS: see [`Self::tls_url`].
    ///
    /// # Panics
    /// If PostgreSQL or OpenSSL is not installed, or the server does not start.
    #[must_use]
    pub fn start_with_tls() -> Self {
        Self::start_with(Some(PortBlock::reserve()))
    }

    fn start_with(ports: Option<PortBlock>) -> Self {
        let versions = fs::read_dir("/usr/lib/postgresql").expect("the package is installed");
        let versions = versions.map(|version| version.expect("readable").path().join("bin"));
        let programs = versions.max().expect("a version is installed");
        let directory = tempfile::tempdir().expect("the temporary directory is writable");
        let mut server = Self { directory, programs, user: user(), server: None, ports };
        // Other users can enter a new directory only after this.
        fs::set_permissions(server.directory.path(), Permissions::from_mode(0o755)).expect("own");
        fs::create_dir(server.data()).expect("the directory is writable");
        if let Some(user) = server.user {
            chown(server.data(), Some(user), None).expect("root can change the owner");
        }
        let mut initdb = server.command("initdb");
        initdb.args(["--auth=trust", "--username=app", "--no-sync", "--pgdata"]);
        let status = initdb.arg(server.data()).status().expect("the package has this program");
        assert!(status.success(), "initdb failed");
        if server.ports.is_some() {
            server.require_tls();
        }
        server.start_again();
        server
    }

    fn require_tls(&self) {
        let mut request = self.command("/usr/bin/openssl");
        request.args("req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256".split(' '));
        request.args(["-subj", "/CN=localhost", "-keyout", "server.key", "-out", "server.crt"]);
        let status = request.current_dir(self.data()).stderr(Stdio::null()).status();
        assert!(status.expect("OpenSSL is installed").success(), "no certificate");
        let rules = "local all all trust\nhostssl all all 127.0.0.1/32 trust\n";
        fs::write(self.data().join("pg_hba.conf"), rules).expect("writable");
    }

    /// Starts a pooler with this number of connections to the server. `settings`: further lines of its configuration.
    ///
    /// # Panics
    /// If PgBouncer is not installed, or does not start.
    #[must_use]
    pub fn pooler(&self, connections_count: u32, settings: &str) -> Pooler {
        let ports = PortBlock::reserve();
        let path = self.directory.path().join("pgbouncer.ini");
        let configuration = format!(
            "[databases]\npostgres = host={} port={} user=app\n\
             [pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {}\nunix_socket_dir =\n\
             auth_type = any\npool_mode = transaction\n\
             default_pool_size = {connections_count}\n{settings}\n",
            self.data().display(),
            self.port(),
            address(&ports).port(),
        );
        fs::write(&path, configuration).expect("writable");
        let process = self.command("/usr/sbin/pgbouncer").arg("--quiet").arg(path).spawn();
        let pooler = Pooler { ports, process: process.expect("the package is installed") };
        for _ in 0..POLLS_MAX {
            if TcpStream::connect(address(&pooler.ports)).is_ok() {
                return pooler;
            }
            thread::sleep(POLL_INTERVAL);
        }
        panic!("the pooler does not start");
    }

    /// Starts the server again after [`Self::kill`], and waits until it accepts connections.
    ///
    /// # Panics
    /// If it does not start.
    pub fn start_again(&mut self) {
        for _ in 0..POLLS_MAX {
            let mut server = self.server.take().unwrap_or_else(|| self.spawn());
            // It exits while processes of a killed server still use its memory.
            if server.try_wait().expect("a child can be waited for").is_none() {
                self.server = Some(server);
                if self.is_ready() {
                    return;
                }
            }
            thread::sleep(POLL_INTERVAL);
        }
        panic!("the server does not start:\n{}", fs::read_to_string(self.log()).expect("a log"));
    }

    /// Ends the server at once, as `kill -9` does.
    ///
    /// # Panics
    /// If it does not run.
    pub fn kill(&mut self) {
        let mut server = self.server.take().expect("it was started");
        server.kill().and_then(|()| server.wait()).expect("a child can be killed");
    }

    /// The URL of the database.
    #[must_use]
    pub fn url(&self) -> String {
        format!("postgres://app@localhost:{}/postgres?host={}", self.port(), self.data().display())
    }

    /// The URL of the database on loopback, without parameters.
    ///
    /// # Panics
    /// If the server was not started [with TLS](Self::start_with_tls).
    #[must_use]
    pub fn tls_url(&self) -> String {
        url(self.ports.as_ref().expect("started with TLS"))
    }

    /// Also a part of the name of the Unix socket.
    fn port(&self) -> u16 {
        self.ports.as_ref().map_or(5432, |ports| address(ports).port())
    }

    fn data(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    fn log(&self) -> PathBuf {
        self.directory.path().join("log")
    }

    fn spawn(&self) -> Child {
        let log = File::options().create(true).append(true).open(self.log());
        let mut server = self.command("postgres");
        server.arg("-D").arg(self.data()).arg("-k").arg(self.data());
        server.args(["-c", "listen_addresses=", "-c", "fsync=off"]);
        server.arg("-p").arg(self.port().to_string());
        if self.ports.is_some() {
            server.args(["-c", "listen_addresses=127.0.0.1", "-c", "ssl=on"]);
        }
        server.stderr(log.expect("the directory is writable")).spawn().expect("it is installed")
    }

    fn is_ready(&self) -> bool {
        let mut is_ready = self.command("pg_isready");
        is_ready.arg("--quiet").arg("--host").arg(self.data());
        is_ready.arg("--port").arg(self.port().to_string());
        is_ready.status().expect("the package has this program").success()
    }

    /// `program`: one of PostgreSQL, or an absolute path.
    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(self.programs.join(program));
        // The server keeps the directory, which must not be one of the test.
        command.current_dir("/").stdin(Stdio::null()).stdout(Stdio::null());
        if let Some(user) = self.user {
            command.uid(user);
        }
        command
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        if let Some(mut server) = self.server.take() {
            // Waits until none of its processes uses the directory.
            let mut stop = self.command("pg_ctl");
            stop.args(["stop", "--silent", "--mode=immediate", "--pgdata"]).arg(self.data());
            let _stopped = stop.status();
            let _ended = server.kill().and_then(|()| server.wait());
        }
    }
}

impl Pooler {
    /// The URL of the database.
    #[must_use]
    pub fn url(&self) -> String {
        url(&self.ports)
    }
}

impl Drop for Pooler {
    fn drop(&mut self) {
        let _ended = self.process.kill().and_then(|()| self.process.wait());
    }
}

fn address(ports: &PortBlock) -> SocketAddr {
    ports.ports(0).listen()
}

fn url(ports: &PortBlock) -> String {
    format!("postgres://app@{}/postgres", address(ports))
}

/// The user of the server if this process is root.
fn user() -> Option<u32> {
    if fs::metadata("/proc/self").expect("Linux has it").uid() != 0 {
        return None;
    }
    let users = fs::read_to_string("/etc/passwd").expect("everybody can read it");
    let user = users.lines().find_map(|line| line.strip_prefix("postgres:x:")?.split(':').next());
    Some(user.expect("created by the package").parse().expect("a number"))
}
