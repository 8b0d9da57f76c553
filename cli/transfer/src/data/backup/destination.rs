//! The addresses of the cluster that receives a restore: from `--to`, or from the node at `--http`.

use anyhow::Context as _;
use scatterhoard_api::Member;

use crate::data::transfer::connection::Connection;
use crate::data::transfer::endpoint::Endpoint;
use crate::data::transfer::location::Location;
use crate::data::transfer::{Target, reply};
use crate::options::Contact;
use crate::remote::any_key;
use crate::remote::http_client::HttpClient;
use crate::remote::queries::get_status;

/// Any node accepts all keys. The others are for the case that it fails.
const NODES_COUNT_MAX: usize = 3;

pub(super) struct Destination {
    any_key: Vec<Endpoint>,
    /// The cluster ports of all live members. Empty with `--to`, and if the advertised addresses cannot be reached.
    cluster: Vec<Endpoint>,
    /// True if the nodes are known to be of one cluster.
    are_members: bool,
}

impl Destination {
    /// `to` has the parsed values of `--to`.
    pub(super) fn find(contact: &Contact, to: Vec<Location>) -> anyhow::Result<Self> {
        if !to.is_empty() {
            return Ok(Self {
                any_key: contact.endpoints(to)?,
                cluster: Vec::new(),
                are_members: false,
            });
        }
        let client = HttpClient::new(contact.clone())?;
        let status = get_status(&client, "/api/status")?;
        let members =
            Vec::from_iter(status.details.iter().flat_map(|it| &it.members).filter(|it| it.alive));
        let endpoint = |addr: &str| anyhow::Ok(contact.endpoint(addr.parse()?, &client));
        let checked = |member: &&Member| {
            let node = endpoint(&member.any_key).ok()?;
            any_key::connect(&node, member).is_ok_and(|(_, is_checked)| is_checked).then_some(node)
        };
        let others = members.iter().filter(|it| it.node != status.node).take(NODES_COUNT_MAX - 1);
        let mut any_key = Vec::from_iter(others.filter_map(checked));
        match any_key::find(contact, &client, &status) {
            Ok((own, _)) => any_key.insert(0, own),
            Err(_) if !any_key.is_empty() => {}
            Err(error) => return Err(error).context("cannot use the any-key port (see --to)"),
        }
        let is_reached =
            |member: &&Member| any_key.iter().any(|it| it.to_string() == member.any_key);
        let cluster = match members.iter().any(is_reached) {
            true => members.iter().map(|it| endpoint(&it.listen)).collect::<Result<_, _>>()?,
            false => Vec::new(),
        };
        Ok(Self { any_key, cluster, are_members: true })
    }

    pub(super) fn open(&self) -> anyhow::Result<Target> {
        self.open_some(&self.any_key)
    }

    fn open_some(&self, nodes: &[Endpoint]) -> anyhow::Result<Target> {
        if self.are_members { Target::open_members(nodes) } else { Target::open_nodes(nodes) }
    }

    /// Connects again, although nodes may have failed since [`Self::open`].
    pub(super) fn reopen(&self) -> anyhow::Result<Target> {
        let open = || self.open_some(&reachable(&self.any_key));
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
