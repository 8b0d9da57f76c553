//! A temporary PostgreSQL server, and a pooler in front of it.

use std::env;
use std::fs::{self, Permissions};
use std::net::TcpStream;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::ensure;

use crate::{PortBlock, READY_TIMEOUT, Server, Signal, retry, wait_ready};

/// A PostgreSQL server of this test. It listens on a Unix socket in its directory, and is stopped when this is dropped.
///
/// Needs Debian's package `postgresql`. The server does not run as root, but as the user that the package has created.
#[derive(Debug)]
pub struct Postgres {
    server: Server,
    programs: PathBuf,
    /// `None`: that of the test.
    user: Option<u32>,
    _block: PortBlock,
}

/// PgBouncer in transaction mode, on loopback. It is stopped when this is dropped. Needs Debian's package `pgbouncer`.
#[derive(Debug)]
pub struct Pooler {
    server: Server,
    _block: PortBlock,
}

impl Postgres {
    /// Creates an empty database and starts a server for it.
    ///
    /// # Panics
    /// If PostgreSQL is not installed, or does not start.
    #[must_use]
    pub fn start() -> Self {
        let mut postgres = Self::create();
        postgres.launch(&["-c", "listen_addresses="]);
        postgres
    }

    /// As [`Self::start`], but commits wait for the disk, as in production.
    ///
    /// # Panics
    /// If PostgreSQL is not installed, or does not start.
    #[must_use]
    pub fn start_with_fsync() -> Self {
        let mut postgres = Self::create();
        postgres.launch(&["-c", "listen_addresses=", "-c", "fsync=on"]);
        postgres
    }

    /// As [`Self::start`]. The server also listens on loopback, where it accepts only TLS: see [`Self::tls_url`].
    ///
    /// # Panics
    /// If PostgreSQL or OpenSSL is not installed, or the server does not start.
    #[must_use]
    pub fn start_with_tls() -> Self {
        let mut postgres = Self::create();
        postgres.require_tls();
        postgres.launch(&["-c", "listen_addresses=127.0.0.1", "-c", "ssl=on"]);
        postgres
    }

    fn create() -> Self {
        let versions = fs::read_dir("/usr/lib/postgresql").expect("the package is installed");
        let versions = versions.map(|version| version.expect("readable").path().join("bin"));
        let programs = versions.max().expect("a version is installed");
        let block = PortBlock::reserve();
        let server = accessible_server(&block);
        let server = Self { server, programs, user: user(), _block: block };
        fs::create_dir(server.data()).expect("the directory is writable");
        if let Some(user) = server.user {
            chown(server.data(), Some(user), None).expect("root can change the owner");
        }
        let mut initdb = server.command("initdb");
        initdb.args(["--auth=trust", "--username=app", "--no-sync", "--pgdata"]);
        let status = initdb.arg(server.data()).status().expect("the package has this program");
        assert!(status.success(), "initdb failed");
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
        let block = PortBlock::reserve();
        let mut server = accessible_server(&block);
        let path = server.home().join("pgbouncer.ini");
        let configuration = format!(
            "[databases]\npostgres = host={} port={} user=app\n\
             [pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {}\nunix_socket_dir =\n\
             auth_type = any\npool_mode = transaction\n\
             default_pool_size = {connections_count}\n{settings}\n",
            self.data().display(),
            self.port(),
            server.ports.listen().port(),
        );
        fs::write(&path, configuration).expect("writable");
        let mut command = self.command("/usr/sbin/pgbouncer");
        command.arg(path);
        server.start(command).expect("the package is installed");
        wait_ready([&mut server], |ports| Ok(TcpStream::connect(ports[0].listen()).map(drop)?))
            .expect("the pooler starts");
        Pooler { server, _block: block }
    }

    /// Starts the server again after [`Self::kill`], and waits until it accepts connections.
    ///
    /// # Panics
    /// If it does not start.
    pub fn start_again(&mut self) {
        let started = retry(READY_TIMEOUT, || {
            // It exits while processes of a killed server still use its memory.
            if !self.server.is_running() || self.server.exit_status().is_some() {
                self.server.restart()?;
            }
            ensure!(self.is_ready(), self.server.log_tail());
            Ok(())
        });
        started.expect("the server starts");
    }

    /// Ends the server at once, as `kill -9` does.
    ///
    /// # Panics
    /// If it was not started.
    pub fn kill(&mut self) {
        assert!(self.server.is_running(), "the server was started");
        self.server.kill();
    }

    /// The URL of the database.
    #[must_use]
    pub fn url(&self) -> String {
        format!("postgres://app@localhost:{}/postgres?host={}", self.port(), self.data().display())
    }

    /// The URL of the database on loopback, without parameters. Only for a server [with TLS](Self::start_with_tls).
    #[must_use]
    pub fn tls_url(&self) -> String {
        url(&self.server)
    }

    /// Also a part of the name of the Unix socket.
    fn port(&self) -> u16 {
        self.server.ports.listen().port()
    }

    fn data(&self) -> PathBuf {
        self.server.home().join("data")
    }

    fn launch(&mut self, flags: &[&str]) {
        let mut command = self.command("postgres");
        command.arg("-D").arg(self.data()).arg("-k").arg(self.data());
        command.args(["-p", &self.port().to_string(), "-c", "fsync=off"]).args(flags);
        self.server.start(command).expect("the package has this program");
        self.start_again();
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
        // Its user may have no access to the directory of the test.
        command.current_dir("/").stdin(Stdio::null()).stdout(Stdio::null());
        if let Some(user) = self.user {
            command.uid(user);
        }
        command
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        // An immediate shutdown: the server exits when none of its processes uses the directory.
        let _not_running = self.server.stop(Signal::QUIT, READY_TIMEOUT);
    }
}

impl Pooler {
    /// The URL of the database.
    #[must_use]
    pub fn url(&self) -> String {
        url(&self.server)
    }
}

/// Creates a server in a directory that other users can enter.
fn accessible_server(block: &PortBlock) -> Server {
    let server = Server::temporary(&env::temp_dir(), block.ports(0)).expect("a directory");
    fs::set_permissions(server.home(), Permissions::from_mode(0o755)).expect("it is our own");
    server
}

fn url(server: &Server) -> String {
    format!("postgres://app@{}/postgres", server.ports.listen())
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
