//! Requests to the HTTP interface of a node, with TLS and credentials.

mod tls_transport;

use std::fmt;
use std::io::ErrorKind;
use std::time::Duration;

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use scatterhoard_tls::{ClientTls, SettingNames};
use scatterhoard_url::RemoteAddr;
use ureq::config::ConfigBuilder;
use ureq::typestate::AgentScope;
use ureq::{Agent, RequestBuilder};

use crate::options::Contact;
use crate::suspension::repeat_if_suspended;

/// `Host` header that every node accepts. Nodes reject unknown names to protect browsers, and a node may be
/// reachable under other names than `--advertise`.
const HOST: &str = "localhost";

const OTHER_PROTOCOL_HINT: &str =
    " (is it a Redis port? --http needs the HTTP port of a node, by default 8379)";

/// HTTP response of a node: status and text.
pub struct HttpResponse {
    /// The status code.
    pub status: u16,
    /// The body.
    pub text: String,
}

/// Client of one node. It is displayed as the node's address.
#[derive(Clone)]
pub struct HttpClient {
    pub(super) addr: RemoteAddr,
    pub(crate) tls: Option<ClientTls>,
    pub(crate) login: Option<Login>,
}

#[derive(Clone)]
pub(crate) struct Login {
    pub(crate) user: String,
    pub(crate) password: String,
}

impl HttpClient {
    /// Reads the files of TLS. Does not connect.
    pub fn new(contact: impl Into<Contact>) -> anyhow::Result<Self> {
        let args = contact.into();
        let (addr, has_tls) = (args.http.clone(), args.has_tls);
        let tls = args.tls.with_scheme(has_tls).load(&[addr.to_string()], &SettingNames::FLAGS)?;
        let password = args.password.clone().unwrap_or_default();
        let user = args.user.clone().or_else(|| (!password.is_empty()).then(|| "default".into()));
        Ok(Self { addr, tls, login: user.map(|user| Login { user, password }) })
    }

    /// Client of an address that this node has named. It has no password.
    pub fn for_member(&self, addr: &str) -> Option<Self> {
        Some(Self { addr: addr.parse().ok()?, tls: self.tls.clone(), login: None })
    }

    /// Sends no password.
    pub fn get(&self, path: &str, timeout: Duration) -> anyhow::Result<HttpResponse> {
        repeat_if_suspended(|| {
            self.read(self.agent(timeout).get(self.url(path)).header("Host", HOST).call())
        })
    }

    /// Sends the password.
    pub fn get_private(&self, path: &str, timeout: Duration) -> anyhow::Result<HttpResponse> {
        repeat_if_suspended(|| {
            self.read(self.authorize(self.agent(timeout).get(self.url(path))).call())
        })
    }

    /// Starts a response of any size and duration. The inner error is one with another status than 200.
    pub(crate) fn download(
        &self,
        path: &str,
        silence_max: Duration,
    ) -> anyhow::Result<Result<ureq::http::Response<ureq::Body>, HttpResponse>> {
        let limit = Some(silence_max);
        let config = Agent::config_builder()
            .timeout_connect(limit)
            .timeout_per_read(limit)
            .timeout_per_write(limit);
        match self.authorize(self.agent_with(config).get(self.url(path))).call() {
            Ok(response) if response.status() == 200 => Ok(Ok(response)),
            other => self.read(other).map(Err),
        }
    }

    /// Requests a change, with the password.
    pub fn post(&self, path: &str, timeout: Duration) -> anyhow::Result<HttpResponse> {
        let request = self.authorize(self.agent(timeout).post(self.url(path)));
        self.read(request.header("X-Hoard", "1").send_empty())
    }

    fn url(&self, path: &str) -> String {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        format!("{scheme}://{self}{path}")
    }

    fn authorize<B>(&self, request: RequestBuilder<B>) -> RequestBuilder<B> {
        let request = request.header("Host", HOST);
        let Some(Login { user, password }) = &self.login else { return request };
        let credentials = STANDARD.encode(format!("{user}:{password}"));
        request.header("Authorization", format!("Basic {credentials}"))
    }

    fn agent(&self, timeout: Duration) -> Agent {
        self.agent_with(Agent::config_builder().timeout_global(Some(timeout)))
    }

    fn agent_with(&self, timeouts: ConfigBuilder<AgentScope>) -> Agent {
        let config = timeouts
            .http_status_as_error(false)
            // Connect directly: a web proxy usually cannot reach the nodes.
            .proxy(None)
            .build();
        match &self.tls {
            Some(tls) => tls_transport::agent(config, self.to_string(), tls.clone()),
            None => config.into(),
        }
    }

    fn read(
        &self,
        result: Result<ureq::http::Response<ureq::Body>, ureq::Error>,
    ) -> anyhow::Result<HttpResponse> {
        let mut response = result.map_err(|error| {
            let hint = if may_be_other_protocol(&error) { OTHER_PROTOCOL_HINT } else { "" };
            anyhow::Error::new(error.into_io())
                .context(format!("no answer from a node at {self}{hint}"))
        })?;
        let text = response.body_mut().read_to_string();
        let text = text.with_context(|| format!("incomplete response from {self}"))?;
        Ok(HttpResponse { status: response.status().as_u16(), text })
    }
}

/// The Redis port of a node answers a request with an error, and Redis closes the connection.
fn may_be_other_protocol(error: &ureq::Error) -> bool {
    match error {
        ureq::Error::Protocol(_) => true,
        ureq::Error::Io(it) => {
            matches!(it.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset)
        }
        _ => false,
    }
}

impl fmt::Display for HttpClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.addr.fmt(f)
    }
}
