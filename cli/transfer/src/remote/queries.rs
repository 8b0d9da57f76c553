//! Queries of the HTTP interface of a node, and their errors.

use std::time::Duration;

use anyhow::{Context as _, bail};
use scatterhoard_api::{ClusterStatus, Status};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::http_client::{HttpClient, HttpResponse};

/// Timeout for a query.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// Gets a path. Sends no password.
pub fn get(client: &HttpClient, path: &str) -> anyhow::Result<HttpResponse> {
    client.get(path, QUERY_TIMEOUT)
}

/// Gets the status at a path. Sends no password.
pub fn get_status(client: &HttpClient, path: &str) -> anyhow::Result<Status> {
    read_json(client, &get(client, path)?)
}

/// Gets a JSON document. Sends the password, which data of clients needs.
pub fn get_json<T: DeserializeOwned>(client: &HttpClient, path: &str) -> anyhow::Result<T> {
    read_json(client, &client.get_private(path, QUERY_TIMEOUT)?)
}

fn read_json<T: DeserializeOwned>(
    client: &HttpClient,
    response: &HttpResponse,
) -> anyhow::Result<T> {
    if response.status != 200 {
        return response_error(client, response);
    }
    decode(&response.text, |_| {})
}

/// Decodes a JSON document, after `prepare` has changed it.
pub fn decode<T: DeserializeOwned>(text: &str, prepare: fn(&mut Value)) -> anyhow::Result<T> {
    let mut document =
        serde_json::from_str(text).context("not a response of a Scatterhoard node")?;
    prepare(&mut document);
    T::deserialize(document).context("unsupported response format: the node has another version")
}

/// The name of a member, and the cluster as it sees it.
pub fn load_status(client: &HttpClient) -> anyhow::Result<(String, ClusterStatus)> {
    let status = get_status(client, "/api/status?cluster")?;
    let details = status.details.filter(|details| !details.members.is_empty());
    Ok((status.name, details.with_context(|| format!("{client} is not a member of a cluster"))?))
}

/// Converts an error response to an error of one line.
pub fn response_error<T>(client: &HttpClient, response: &HttpResponse) -> anyhow::Result<T> {
    if response.status == 426 {
        bail!("{client} requires TLS: use --tls, or --cacert with the certificate of its CA");
    }
    if response.status == 401
        && let Some(login) = client.login.as_ref().filter(|login| login.user != "default")
    {
        bail!("{client} rejected the user {} (--user) or its password (--password)", login.user);
    }
    if response.status == 401 {
        bail!(
            "{client} requires a password or its admin token (--password or HOARD_REQUIREPASS): it is missing or wrong"
        );
    }
    let reason = response.text.lines().collect::<Vec<_>>().join("; ");
    bail!("{client} returned {}: {reason}", response.status)
}
