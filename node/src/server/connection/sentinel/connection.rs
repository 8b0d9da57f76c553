//! A connection to the Sentinel port: its requests, one at a time, and its authentication.

mod settings;

use std::future::pending;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use scatterhoard_cluster::{Admission, BoxStream};
use scatterhoard_command::acl::{DEFAULT_USER, PasswordHash};
use scatterhoard_command::{
    AclCommand, Command, CommandQuery, Credentials, Hello, ServerCommand, SessionCommand,
    encode_error, parse, write_query,
};
use scatterhoard_resp::{Args, AuthState, Decoded, Decoder, Encoder, Limits, Protocol};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use self::settings::Settings;
use super::Sentinel;
use super::queries::Queries;
use super::subscriptions::Subscriptions;
use super::topology::{ELECTION_TIMEOUT, Event, Master, Topology};
use crate::admin::auth_throttle::Attempt;
use crate::admin::roles;
use crate::clock::WallClock as _;
use crate::origin::Origin;
use crate::runtime_config::constant_time_eq;
use crate::server::clients::Client;
use crate::server::commands::handshake::{AuthError, put_identity, put_pong};
use crate::server::connection::socket::{ClientSocket, Until};
use crate::server::context::ServerContext;
use crate::tls::close_with;
use crate::users::Context;

/// Requests have only names and passwords.
const REQUEST_BYTES_MAX: usize = 8 << 10;
const LIMITS: Limits = Limits {
    bulk_bytes_max: REQUEST_BYTES_MAX,
    args_count_max: 128,
    inline_bytes_max: REQUEST_BYTES_MAX,
    request_bytes_max: REQUEST_BYTES_MAX,
    ..Limits::DEFAULT
};

/// The commands of this port that the Redis ports have, too.
const COMMANDS: [&[u8]; 14] = [
    b"acl",
    b"auth",
    b"client",
    b"command",
    b"echo",
    b"hello",
    b"info",
    b"ping",
    b"psubscribe",
    b"punsubscribe",
    b"quit",
    b"role",
    b"subscribe",
    b"unsubscribe",
];

/// Time after which a client without the password is closed if it does not read.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// The source of the passwords of this port.
#[derive(Clone, Copy)]
enum Access<'a> {
    Users,
    Password(&'a str),
    Open,
}

struct Connection<'a> {
    core: &'a ServerContext,
    sentinel: &'a Sentinel,
    client: &'a Arc<Client>,
    access: Access<'a>,
    /// Held until the client has proven who it is.
    admission: Option<Admission>,
    is_authorized: bool,
    has_failed_auth: bool,
    has_quit: bool,
    protocol: Protocol,
    settings: Settings,
    subscriptions: Subscriptions,
    out: Vec<u8>,
}

/// Serves a client until it disconnects or is killed. `user` is the one that its certificate names.
pub(crate) async fn serve(
    (core, sentinel): (&ServerContext, &Sentinel),
    client: Arc<Client>,
    stream: BoxStream,
    user: Option<Vec<u8>>,
) {
    sentinel.has_had_clients.store(true, Ordering::Relaxed);
    let users = &core.shared.users;
    let (access, is_authorized) = match core.shared.config.sentinel_password.as_deref() {
        None | Some("") => (Access::Users, users.is_open()),
        Some("none") => (Access::Open, true),
        Some(password) => (Access::Password(password), false),
    };
    let mut connection = Connection {
        core,
        sentinel,
        client: &client,
        access,
        admission: Some(sentinel.anonymous.admit(client.addr.ip())),
        is_authorized,
        has_failed_auth: false,
        has_quit: false,
        protocol: Protocol::Resp2,
        settings: Settings::default(),
        subscriptions: Subscriptions::default(),
        out: Vec::new(),
    };
    let served = async {
        if let (Access::Users, Some(name)) = (access, user)
            && users.wait_until_known().await
            && client.login.change_to_named(core, &name)
        {
            connection.set_authenticated();
        }
        let mut socket = ClientSocket::new(stream, &core.clients.buffers, &client);
        if connection.run(&mut socket).await.is_ok() {
            close_with(socket.into_stream(), &connection.out).await;
        }
    };
    client.killed.run_until_cancelled(served).await;
    core.clients.remove(client.id);
}

/// Waits for a limited time while the master is being replaced.
async fn wait_for_master(core: &ServerContext, sentinel: &Sentinel) -> watch::Receiver<Topology> {
    roles::settle(&core.admin, Origin::AnyKey).await;
    let (shared, mut changes) = (&core.shared, sentinel.topology.subscribe());
    let elected = changes.wait_for(|topology| match &topology.master {
        _ if topology.seen.masters != roles::masters(&core.admin, Origin::AnyKey)
            && shared.is_admitted() =>
        {
            false
        }
        Master::Unknown => true,
        Master::Electing { .. } => false,
        // The clients of a killed node ask before the next observation, and many try only once.
        Master::Named(it) => it.node == shared.node || shared.peers.is_connected(it.node),
    });
    drop(timeout(2 * ELECTION_TIMEOUT, elected).await);
    changes
}

/// `COMMAND …`. Questions about all commands cover those of this port.
fn put_commands(query: CommandQuery<'_>, out: &mut Encoder<'_>) {
    let or_own = |names: Vec<_>| if names.is_empty() { COMMANDS.to_vec() } else { names };
    match query {
        CommandQuery::Count => out.integer(COMMANDS.len() as i64),
        CommandQuery::All => write_query(out, &CommandQuery::Info { names: COMMANDS.to_vec() }),
        CommandQuery::Info { names } => {
            write_query(out, &CommandQuery::Info { names: or_own(names) })
        }
        CommandQuery::Docs { names } => {
            write_query(out, &CommandQuery::Docs { names: or_own(names) })
        }
        other => write_query(out, &other),
    }
}

/// Cancel safe.
async fn take_when_due(next: &mut Option<(Instant, Event)>) -> Option<Event> {
    sleep_until(next.as_ref()?.0).await;
    next.take().map(|(_, event)| event)
}

impl Connection<'_> {
    /// Leaves the last reply in `out`.
    async fn run(&mut self, socket: &mut ClientSocket) -> io::Result<()> {
        let (mut decoder, mut received) = (Decoder::new(LIMITS), Vec::new());
        let mut events = self.sentinel.events.subscribe();
        let mut next_event: Option<(Instant, Event)> = None;
        while !self.has_quit {
            self.send(socket).await?;
            let (consumed, is_incomplete) = match decoder.decode(&received) {
                Ok(Decoded::Request(request)) => {
                    let is_skipped = self.settings.take_skip();
                    self.execute(request.args()).await;
                    // As in Redis, confirmations of subscriptions are always sent.
                    let is_push = request.args()[0].to_ascii_lowercase().ends_with(b"subscribe");
                    if (is_skipped || self.settings.is_muted()) && !is_push {
                        self.out.clear();
                    }
                    (request.bytes_consumed(), false)
                }
                Ok(Decoded::Incomplete { bytes_consumed, .. }) => (bytes_consumed, true),
                Err(error) => {
                    self.reply().error("ERR", error);
                    break;
                }
            };
            received.drain(..consumed);
            // A pipeline must not hold the event loop.
            tokio::task::yield_now().await;
            if !is_incomplete {
                continue;
            }
            received.shrink_to_fit();
            tokio::select! {
                biased;
                error = self.evicted() => return Err(error),
                event = events.recv(), if next_event.is_none() => {
                    next_event = Some(event.map_err(io::Error::other)?);
                }
                Some(event) = take_when_due(&mut next_event) => {
                    self.subscriptions.deliver(&event, &mut Encoder::new(&mut self.out, self.protocol));
                }
                count = socket.read(&mut received) => if count? == 0 {
                    break;
                },
            }
        }
        Ok(())
    }

    async fn send(&mut self, socket: &mut ClientSocket) -> io::Result<()> {
        let out = std::mem::take(&mut self.out);
        let Some(written) = socket.try_send(&out).await? else { return Ok(()) };
        let is_trusted =
            self.admission.is_none() || self.is_authorized && self.core.shared.users.is_open();
        let auth_state =
            if is_trusted { AuthState::Authenticated } else { AuthState::Unauthenticated };
        tokio::select! {
            biased;
            error = self.evicted() => Err(error),
            sent = socket.send_rest(out, written, Until::Sent, auth_state) => sent,
            () = sleep(WRITE_TIMEOUT), if !is_trusted => Err(io::ErrorKind::TimedOut.into()),
        }
    }

    async fn evicted(&self) -> io::Error {
        match &self.admission {
            Some(admission) => admission.evicted().await,
            None => pending().await,
        }
        io::ErrorKind::ConnectionAborted.into()
    }

    fn reply(&mut self) -> Encoder<'_> {
        Encoder::new(&mut self.out, self.protocol)
    }

    async fn execute(&mut self, args: Args<'_>) {
        let (shared, name) = (&*self.core.shared, args[0].to_ascii_lowercase());
        if !self.is_authorized && !matches!(name.as_slice(), b"auth" | b"hello" | b"quit") {
            return self.demand_password();
        }
        let mut out = Encoder::new(&mut self.out, self.protocol);
        match name.as_slice() {
            b"sentinel" => {
                let changes = wait_for_master(self.core, self.sentinel).await;
                Queries { shared, topology: &changes.borrow() }.sentinel(args, &mut out);
            }
            b"info" => {
                Queries { shared, topology: &self.sentinel.topology.borrow() }.info(args, &mut out)
            }
            b"role" => {
                out.array(2);
                out.bulk(b"sentinel");
                out.bulk_array([&shared.config.sentinel_name]);
            }
            name if COMMANDS.contains(&name) => match parse(args, shared.wall.now()) {
                Ok(Command::Session(command)) => self.execute_session(command, args).await,
                Ok(Command::Server(ServerCommand::Acl(AclCommand::WhoAmI))) => {
                    out.bulk(&self.client.login.user().name);
                }
                Ok(Command::Server(ServerCommand::Command(query))) => put_commands(query, &mut out),
                Ok(_) => self.refuse(args),
                Err(error) => encode_error(&mut out, &error),
            },
            _ => self.refuse(args),
        }
    }

    async fn execute_session(&mut self, command: SessionCommand<'_>, args: Args<'_>) {
        let mut out = Encoder::new(&mut self.out, self.protocol);
        match command {
            SessionCommand::Ping { message } => {
                put_pong(&mut out, message, !self.subscriptions.is_empty())
            }
            SessionCommand::Echo { message } => out.bulk(message),
            SessionCommand::Hello(hello) => self.hello(&hello).await,
            SessionCommand::Auth(credentials) => {
                if self.authenticate(credentials).await {
                    self.reply().ok();
                }
            }
            SessionCommand::Quit => {
                self.has_quit = true;
                out.ok();
            }
            SessionCommand::Subscribe { kind, names } => {
                self.subscriptions.add(kind, &names, &mut out)
            }
            SessionCommand::Unsubscribe { kind, names } => {
                self.subscriptions.remove(kind, &names, &mut out)
            }
            SessionCommand::Client(command) => {
                if !self.settings.serve(self.core, self.client, &command, &mut out) {
                    self.refuse(args);
                }
            }
            _ => self.refuse(args),
        }
    }

    fn refuse(&mut self, args: Args<'_>) {
        let (name, addr) = (args[0].escape_ascii().to_string(), self.core.shared.endpoints.any_key);
        let text = format!("unknown command '{name:.64}' on the Sentinel port: send it to {addr}");
        self.reply().error("ERR", text);
    }

    fn demand_password(&mut self) {
        let text = match self.access {
            Access::Users => {
                "Authentication required. Give the client the password also for Sentinel, or start the \
                 nodes with --sentinel-password none"
            }
            Access::Password(_) | Access::Open => {
                "Authentication required. This port needs the --sentinel-password"
            }
        };
        self.reply().error("NOAUTH", text);
    }

    async fn hello(&mut self, hello: &Hello<'_>) {
        if let Some(credentials) = hello.credentials
            && !self.authenticate(credentials).await
        {
            return;
        }
        if let Some(error) = &hello.option_error {
            return encode_error(&mut self.reply(), error);
        }
        if !self.is_authorized {
            return self.demand_password();
        }
        if let Some(name) = hello.name {
            self.settings.name = name.to_vec();
        }
        self.protocol = hello.version.unwrap_or(self.protocol);
        let mut out = Encoder::new(&mut self.out, self.protocol);
        out.map(6);
        put_identity(&mut out, self.client.id, "sentinel");
        out.bulk(b"modules");
        out.array(0);
    }

    /// Returns false after it has written an error.
    async fn authenticate(&mut self, Credentials { user, password }: Credentials<'_>) -> bool {
        let Self { core, client, .. } = *self;
        let (users, name) = (&core.shared.users, user.unwrap_or(DEFAULT_USER));
        let attempt = Attempt { from: client.addr, password, failed_before: self.has_failed_auth };
        let throttle = &core.admin.auth_throttle;
        let is_correct = match self.access {
            // Some clients send the password of the data to Sentinel, too.
            Access::Open => return true,
            Access::Password(own) => {
                throttle.check(attempt, || constant_time_eq(own.as_bytes(), password)).await
            }
            Access::Users => {
                if name != DEFAULT_USER && !users.wait_until_known().await {
                    self.reply().error("ERR", AuthError::UsersUnknown);
                    return false;
                }
                let find = || users.authenticate(name, PasswordHash::of(password));
                throttle.check(attempt, || client.login.change_to(find)).await
            }
        };
        if is_correct {
            self.set_authenticated();
        } else {
            self.has_failed_auth = true;
            client.log_denied(core, name, None, Context::TopLevel);
            self.reply().error("WRONGPASS", AuthError::WrongPassword);
        }
        is_correct
    }

    fn set_authenticated(&mut self) {
        (self.is_authorized, self.admission) = (true, None);
        self.core.clients.set_authenticated(self.client, true);
    }
}
