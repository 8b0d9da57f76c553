//! Requests to a node's HTTP interface. They use no proxy, and every status is a response.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use ureq::http::Request;
use ureq::{Agent, Error};

/// Response of a node's HTTP interface.
#[derive(Clone, Debug)]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The body, as text.
    pub body: String,
}

/// Sends a GET request to a node's HTTP interface.
///
/// # Errors
/// The connection fails, there is no response within 2 s, or the response is not HTTP.
pub fn get(addr: SocketAddr, path: &str) -> io::Result<Response> {
    request(addr, "GET", path, "")
}

/// Sends a request with any method and a body to a node's HTTP interface.
///
/// # Errors
/// As for [`get`].
pub fn request(addr: SocketAddr, method: &str, path: &str, body: &str) -> io::Result<Response> {
    const TIMEOUT: Option<Duration> = Some(Duration::from_secs(2));
    let config = Agent::config_builder()
        .proxy(None)
        .http_status_as_error(false)
        .max_redirects(0)
        .timeout_connect(TIMEOUT)
        .timeout_per_read(TIMEOUT);
    let request = Request::builder()
        .method(method)
        .uri(format!("http://{addr}{path}"))
        .header("X-Hoard", "1")
        .header("Connection", "close")
        .body(body)
        .map_err(io::Error::other)?;
    let mut response = Agent::from(config.build()).run(request).map_err(Error::into_io)?;
    let body = response.body_mut().with_config().read_to_vec().map_err(Error::into_io)?;
    Ok(Response {
        status: response.status().as_u16(),
        body: String::from_utf8_lossy(&body).into_owned(),
    })
}
