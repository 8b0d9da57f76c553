//! The addresses of the cluster that receives a restore: from `--to`, or from the node at `--http`.

use anyhow::{Context as _, anyhow, ensure};
use scatterhoard_api::Member;
use scatterhoard_url::{Credentials, Url};

use crate::data::transfer::connection::Connection;
use crate::data::transfer::endpoint::Endpoint;
use crate::data::transfer::server_info::ServerInfo;
use crate::data::transfer::{Target, reply};
use crate::options::RestoreOptions;
use crate::remote::http_client::HttpClient;
use crate::remote::queries::load_status;

/// Any node accepts all keys. The others are for the case that it fails.
const NODES_COUNT_MAX: usize = 3;

pub(super) struct Destination {
    any_key: Vec<Endpoint>,
    /// The cluster ports of all live members. Empty with `--to`.
    cluster: Vec<Endpoint>,
}

impl Destination {
    /// `to` has the parsed values of `--to`.
    pub(super) fn find(args: &RestoreOptions, mut to: Vec<Url>) -> anyhow::Result<Self> {
        let admin = &args.admin;
        let password = admin.password.clone().unwrap_or_default().into_bytes();
        let user = admin.user.clone().map(String::into_bytes);
        let credentials =
            (user.is_some() || !password.is_empty()).then_some(Credentials { user, password });
        if !to.is_empty() {
            for url in to.iter_mut().filter(|url| url.credentials.is_none()) {
                url.credentials.clone_from(&credentials);
            }
            return Ok(Self { any_key: Endpoint::targets(to, &admin.tls)?, cluster: Vec::new() });
        }
        let client = HttpClient::new(admin.clone())?;
        let (name, status) = load_status(&client)?;
        let mut members: Vec<_> = status.members.into_iter().filter(|it| it.alive).collect();
        members.sort_by_key(|member| member.name != name);
        let endpoint = |addr: &str| {
            let (credentials, has_tls) = (credentials.clone(), client.tls.is_some());
            let url = Url { addr: addr.parse()?, credentials, database: None, has_tls };
            anyhow::Ok(Endpoint { dial: None, url, tls: client.tls.clone() })
        };
        let cluster = members.iter().map(|it| endpoint(&it.listen)).collect::<Result<_, _>>()?;
        let (mut any_key, mut first_error) = (Vec::new(), None);
        for member in members.iter().take(NODES_COUNT_MAX) {
            let node = endpoint(&member.any_key)?;
            match check_identity(&node, member) {
                Ok(()) => any_key.push(node),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        if any_key.is_empty() {
            let error = first_error.context("no member is alive")?;
            return Err(anyhow!(
                "{error:#} (a restore uses the any-key port: see --to, --user and --password)"
            ));
        }
        Ok(Self { any_key, cluster })
    }

    pub(super) fn open(&self) -> anyhow::Result<Target> {
        Target::open_nodes(&self.any_key)
    }

    /// Connects again, although nodes may have failed since [`Self::open`].
    pub(super) fn reopen(&self) -> anyhow::Result<Target> {
        let open = || Target::open_nodes(&reachable(&self.any_key));
        // One may also fail right after its check.
        open().or_else(|_| open())
    }

    pub(super) fn has_cluster_ports(&self) -> bool {
        !self.cluster.is_empty()
    }

    /// Connects to the sharded database.
    pub(super) fn open_cluster_ports(&self) -> anyhow::Result<Target> {
        Target::open_cluster_ports(&reachable(&self.cluster))
    }

    /// Number of keys in the sharded database.
    pub(super) fn sharded_keys_count(&self) -> anyhow::Result<u64> {
        let count = |node| Ok(reply::number(Connection::open(node)?.query_one(&[b"DBSIZE"])?)?);
        self.cluster.iter().map(count).sum()
    }
}

/// The nodes that accept a connection. If there are none, all of them, so that the caller gets the reason.
fn reachable(nodes: &[Endpoint]) -> Vec<Endpoint> {
    let live = nodes.iter().filter(|node| Connection::open(node).is_ok());
    let live: Vec<_> = live.take(NODES_COUNT_MAX).cloned().collect();
    if live.is_empty() { nodes.to_vec() } else { live }
}

/// Behind a tunnel, the address of a member may belong to another cluster on this machine.
fn check_identity(node: &Endpoint, member: &Member) -> anyhow::Result<()> {
    let info = ServerInfo::read(&mut Connection::open(node)?)?;
    let is_member = info.run_id().is_some_and(|id| id.contains(&member.node));
    ensure!(is_member, "from this machine, {node} is not the member {}", member.name);
    Ok(())
}
