//! Access control of the HTTP interface.
//!
//! A web page can make a browser send requests to any address that the browser can reach, including nodes.
//! Three checks reject such requests, even if the page's host name was changed to resolve to a node (DNS
//! rebinding):
//! - The `Host` must be one that only this node can have.
//! - An `Origin` must be the node itself.
//! - A request that changes something must have a header that browsers add to cross-site requests only with
//!   permission, which a node never gives.
//!
//! Requests that change something, or that return data of clients, need the admin token or a user, whose
//! [permissions](super::permissions) then apply. The token replaces the password of the user `default`. Both are sent as
//! `Authorization: Basic`, or for that user as `Authorization: Bearer`.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::header::{AUTHORIZATION, HOST, HeaderMap, ORIGIN};
use hyper::http::uri::Authority;
use hyper::{Request, Uri};
use scatterhoard_api::Operation;
use scatterhoard_command::acl::{DEFAULT_USER, PasswordHash, User};

use super::permissions::{has_commands, log_denied};
use crate::admin::auth_throttle::Attempt;
use crate::admin::context::AdminContext;
use crate::runtime_config::constant_time_eq;

/// Required header of requests that change something; its value is `1`.
const CHANGE_HEADER: &str = "x-hoard";

/// Pages for probes and scrapers, which may use any host name for the node.
const PROBE_PATHS: [&str; 3] = ["/health", "/ready", "/metrics"];

/// Reason for a rejected request. It had no effect.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Denied {
    #[error(
        "Host {0:?} is neither an IP address, nor localhost, nor a name of this node: those of --advertise, \
         --advertise-hostname and its certificate"
    )]
    Host(String),
    #[error("requests from the web page {0:?} are not allowed")]
    Origin(String),
    #[error("this request changes the node or the cluster, and needs the header X-Hoard: 1")]
    ChangeHeader,
    #[error(
        "this request needs the token of --admin-token-file or, without one, the password of --requirepass, as \
         \"Authorization: Basic\" with the user default, or as \"Authorization: Bearer\"; or another user and its password"
    )]
    Password,
    #[error("this node requires TLS: use https://")]
    Plain,
    #[error("CLUSTERDOWN this node has not joined its cluster yet, and knows no users")]
    UsersUnknown,
}

/// The client of a connection.
pub(super) struct Caller {
    pub(super) from: SocketAddr,
    pub(super) is_encrypted: bool,
    /// The user that its certificate names.
    pub(super) user: Option<Vec<u8>>,
}

/// Rejects requests that are not allowed, and returns the user whose permissions apply, if any. May wait before the
/// password check: see [`crate::admin::auth_throttle`].
pub(super) async fn check<B>(
    core: &AdminContext,
    caller: &Caller,
    request: &Request<B>,
    operation: Option<Operation>,
) -> Result<Option<Arc<User>>, Denied> {
    let is_probe = matches!(operation, Some(Operation::Health | Operation::Ready));
    if !caller.is_encrypted && !is_probe && core.shared.tls.is_required() {
        return Err(Denied::Plain);
    }
    let config = &core.shared.config;
    let names = [config.advertise_name.as_deref().unwrap_or_default(), &config.hostname];
    // A wildcard can cover names of others, whose pages could send plain requests.
    check_source(request, |host| {
        is_listed(host, &names) || (caller.is_encrypted && core.shared.tls.has_name(host))
    })?;
    if request.method().is_safe() && !operation.is_some_and(Operation::is_private) {
        return Ok(None);
    }
    let credentials = credentials(request.headers());
    // Commands would wait for the first map, which may have another default user.
    let needs_map = operation.is_some_and(has_commands)
        || operation == Some(Operation::CompressionEstimate)
        || credentials.as_ref().is_some_and(|it| it.0 != DEFAULT_USER);
    if needs_map && !core.shared.users.wait_until_known().await {
        return Err(Denied::UsersUnknown);
    }
    // `--acl-file` may disable the default user, and the others do not exist before the cluster does.
    let users = &core.shared.users;
    if operation == Some(Operation::Bootstrap)
        && users.epoch().is_none()
        && core.shared.config.admin_token.is_none()
        // Protected mode accepts such users instead of `requirepass`.
        && (users.requirepass().is_some() || core.shared.config.users.is_empty())
    {
        return check_requirepass(core, caller, credentials).await.map(|()| None);
    }
    authenticate(core, caller, credentials).await
}

async fn check_requirepass(
    core: &AdminContext,
    caller: &Caller,
    credentials: Option<(Vec<u8>, Vec<u8>)>,
) -> Result<(), Denied> {
    let Some(expected) = core.shared.users.requirepass() else { return Ok(()) };
    let (_, password) = credentials.ok_or(Denied::Password)?;
    let attempt = Attempt { from: caller.from, password: &password, failed_before: false };
    let is_correct =
        core.auth_throttle.check(attempt, || PasswordHash::of(&password) == expected).await;
    is_correct.then_some(()).ok_or(Denied::Password)
}

/// Rejects requests that a web page may have caused. `is_name` recognizes the host names of the node.
fn check_source<B>(request: &Request<B>, is_name: impl Fn(&str) -> bool) -> Result<(), Denied> {
    let headers = request.headers();
    let text =
        |value: &hyper::header::HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
    let hosts = headers.get_all(HOST).iter().map(text);
    let hosts: Vec<_> = hosts.chain(request.uri().authority().map(ToString::to_string)).collect();
    if !PROBE_PATHS.contains(&request.uri().path())
        && let Some(other) = hosts.iter().find(|host| !is_own_host(host, &is_name))
    {
        return Err(Denied::Host(other.clone()));
    }
    let mut origins = headers.get_all(ORIGIN).iter().map(text);
    if let Some(other) =
        origins.find(|origin| !hosts.iter().any(|host| is_same_origin(origin, host)))
    {
        return Err(Denied::Origin(other));
    }
    if !request.method().is_safe() && headers.get(CHANGE_HEADER).is_none_or(|value| value != "1") {
        return Err(Denied::ChangeHeader);
    }
    Ok(())
}

/// Returns the user; `None` for the admin token.
async fn authenticate(
    core: &AdminContext,
    caller: &Caller,
    credentials: Option<(Vec<u8>, Vec<u8>)>,
) -> Result<Option<Arc<User>>, Denied> {
    let (users, token) = (&core.shared.users, core.shared.config.admin_token.as_deref());
    let table = users.table();
    let open = Some(table.default_user()).filter(|it| it.is_open() && token.is_none());
    // A node that needs no password ignores other credentials, such as those for a proxy.
    let credentials = credentials
        .filter(|(name, _)| open.is_none() || name != DEFAULT_USER && table.get(name).is_some());
    let Some((name, password)) = credentials else {
        let certified =
            caller.user.as_deref().filter(|&name| token.is_none() || name != DEFAULT_USER);
        let certified = certified.and_then(|name| table.get(name)).filter(|it| it.is_enabled);
        return certified.or(open).cloned().map(Some).ok_or(Denied::Password);
    };
    let find = || match token.filter(|_| name == DEFAULT_USER) {
        Some(token) if constant_time_eq(token.as_bytes(), &password) => Ok(None),
        Some(_) => Err(Denied::Password),
        None => {
            users.authenticate(&name, PasswordHash::of(&password)).map(Some).ok_or(Denied::Password)
        }
    };
    let attempt = Attempt { from: caller.from, password: &password, failed_before: false };
    if !core.auth_throttle.check(attempt, || find().is_ok()).await {
        log_denied(core, caller.from, &name, None);
        return Err(Denied::Password);
    }
    find()
}

/// Returns true if no web page can have this `host` or `host:port` as its own.
fn is_own_host(host: &str, is_name: impl Fn(&str) -> bool) -> bool {
    let Ok(authority) = host.parse::<Authority>() else { return false };
    let host = authority.host().trim_start_matches('[').trim_end_matches(']');
    let host = host.strip_suffix('.').unwrap_or(host);
    host.parse::<IpAddr>().is_ok()
        || host.eq_ignore_ascii_case("localhost")
        || (!host.is_empty() && is_name(host))
}

fn is_listed(host: &str, names: &[&str]) -> bool {
    names.iter().any(|name| host.eq_ignore_ascii_case(name.strip_suffix('.').unwrap_or(name)))
}

/// Returns true if this origin matches this `host` or `host:port`. RFC 6454, "Comparing Origins". The scheme
/// is not compared, since a proxy may add encryption.
fn is_same_origin(origin: &str, host: &str) -> bool {
    let (Ok(origin), Ok(host)) = (origin.parse::<Uri>(), host.parse::<Authority>()) else {
        return false;
    };
    let port_default = match origin.scheme_str() {
        Some("http") => 80,
        Some("https") => 443,
        Some(_) | None => return false,
    };
    let host_and_port = |authority: &Authority| {
        (authority.host().to_ascii_lowercase(), authority.port_u16().unwrap_or(port_default))
    };
    origin.authority().is_some_and(|origin| host_and_port(origin) == host_and_port(&host))
}

/// User and password. RFC 7617 and RFC 6750; a bearer token belongs to the default user.
fn credentials(headers: &HeaderMap) -> Option<(Vec<u8>, Vec<u8>)> {
    let value = headers.get(AUTHORIZATION)?.as_bytes();
    let at = value.iter().position(|&byte| byte == b' ')?;
    let (scheme, payload) = (&value[..at], value[at..].trim_ascii());
    if scheme.eq_ignore_ascii_case(b"bearer") {
        return Some((DEFAULT_USER.to_vec(), payload.to_vec()));
    }
    if !scheme.eq_ignore_ascii_case(b"basic") {
        return None;
    }
    let payload = STANDARD.decode(payload).ok()?;
    let colon = payload.iter().position(|&byte| byte == b':')?;
    Some((payload[..colon].to_vec(), payload[colon + 1..].to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(method: &str, path: &str, headers: &[(&str, &str)]) -> Result<(), Denied> {
        let request = Request::builder().method(method).uri(path);
        let request =
            headers.iter().fold(request, |request, &(name, value)| request.header(name, value));
        check_source(&request.body(()).unwrap(), |host| is_listed(host, &["cache-1.internal"]))
    }

    #[test]
    fn only_hosts_that_no_web_page_can_have_are_allowed() {
        let check = |host: &str, is_allowed: bool| {
            let result = checked("GET", "/api/status", &[("host", host)]);
            let expected = if is_allowed { Ok(()) } else { Err(Denied::Host(host.to_owned())) };
            assert_eq!(result, expected, "{host}");
            assert_eq!(checked("GET", "/health", &[("host", host)]), Ok(()));
            assert_eq!(checked("GET", "/metrics", &[("host", host)]), Ok(()));
        };
        for host in ["127.0.0.1:8379", "10.0.0.5", "[::1]:8379", "[fe80::1]", "localhost:8379"] {
            check(host, true);
        }
        for host in ["LOCALHOST", "cache-1.internal:8379", "Cache-1.internal", "cache-1.internal."]
        {
            check(host, true);
        }
        for host in ["evil.example", "evil.example:8379", "127.0.0.1.evil.example", "a b", ""] {
            check(host, false);
        }
        assert_eq!(checked("GET", "/api/status", &[]), Ok(()));
        let two_hosts = [("host", "127.0.0.1"), ("host", "evil.example")];
        assert_eq!(
            checked("GET", "/api/status", &two_hosts),
            Err(Denied::Host("evil.example".into()))
        );
        let proxied = checked("GET", "http://evil.example/api/status", &[("host", "127.0.0.1")]);
        assert_eq!(proxied, Err(Denied::Host("evil.example".into())));
    }

    #[test]
    fn requests_from_other_origins_are_rejected() {
        let check = |host: &str, origin: &str, is_allowed: bool| {
            let headers = [("host", host), ("origin", origin), (CHANGE_HEADER, "1")];
            for (method, path) in [("POST", "/api/leave"), ("GET", "/health")] {
                let expected =
                    if is_allowed { Ok(()) } else { Err(Denied::Origin(origin.to_owned())) };
                assert_eq!(checked(method, path, &headers), expected, "{origin} at {host}");
            }
        };
        check("127.0.0.1:8379", "http://127.0.0.1:8379", true);
        check("127.0.0.1", "http://127.0.0.1", true);
        check("localhost", "https://localhost:443", true);
        check("127.0.0.1:8379", "http://127.0.0.1", false);
        check("127.0.0.1:8379", "http://127.0.0.1:3000", false);
        check("127.0.0.1:8379", "http://evil.example", false);
        check("127.0.0.1:8379", "null", false);
        check("127.0.0.1:8379", "", false);
    }

    #[test]
    fn changes_need_a_header_that_web_pages_may_not_send() {
        let host = ("host", "127.0.0.1:8379");
        assert_eq!(checked("POST", "/api/leave", &[host]), Err(Denied::ChangeHeader));
        let wrong_value = [host, (CHANGE_HEADER, "yes")];
        assert_eq!(checked("PUT", "/api/leave", &wrong_value), Err(Denied::ChangeHeader));
        assert_eq!(checked("POST", "/api/leave", &[host, (CHANGE_HEADER, "1")]), Ok(()));
        assert_eq!(checked("GET", "/api/status", &[host]), Ok(()));
    }

    #[test]
    fn basic_and_bearer_authorization_are_accepted() {
        let check = |value: &str, expected: Option<(&str, &str)>| {
            let headers = HeaderMap::from_iter([(AUTHORIZATION, value.parse().unwrap())]);
            let expected = expected.map(|(user, password)| (user.into(), password.into()));
            assert_eq!(credentials(&headers), expected, "{value}");
        };
        // default:a:b
        check("Basic ZGVmYXVsdDphOmI=", Some(("default", "a:b")));
        check("basic  ZGVmYXVsdDphOmI=", Some(("default", "a:b")));
        check("Bearer a:b", Some(("default", "a:b")));
        check("Basic ZGVmYXVsdA==", None);
        check("Basic !", None);
        check("Digest x", None);
        check("Basic", None);
        assert_eq!(credentials(&HeaderMap::new()), None);
    }
}
