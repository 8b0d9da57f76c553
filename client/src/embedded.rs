//! Embedded node: runs a cluster node inside the application, which accesses its keys without a socket.

use std::io::{Error as IoError, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use scatterhoard_node::{Environment, Node, settings};

pub use scatterhoard_node::{
    AnyKeyOrder, AnyKeyReads, ClientListener, ClusterVersion, Compression, DatabaseSet,
    EventFilter, InvalidDatabaseSet, LostMajority, NodeOptions, PersistenceMode, Policy,
    PreferredEndpoint, Requirement, Roles, Secret, SecretError, Sharding, StartError,
    TlsClientUser, UnknownEventClass, UnknownPolicy, Weight,
};

use crate::{Cluster, Config, Connector, Error, Stream};

/// A cluster node in the process of the application.
///
/// The process stores a share of the keys and replicas, like any `hoard node`, and takes part in elections.
/// So it should run as long as one, on a runtime whose threads are not blocked.
///
/// A node that is reachable from other machines starts only if [`NodeOptions`] has `requirepass` and a
/// `secret` ([`Secret::parse`]), or `protected_mode(false)`.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
///
/// use scatterhoard_client::embedded::{EmbeddedNode, NodeOptions};
///
/// let options = NodeOptions::new().join(vec!["10.0.0.5:16379".to_owned()]);
/// let peer = EmbeddedNode::launch(options).await?;
/// peer.cluster().set("greeting", "hello").await?;
/// peer.leave(Duration::from_secs(20)).await;
/// # Ok(())
/// # }
/// ```
pub struct EmbeddedNode {
    node: Arc<Node>,
    connections: Config,
    cluster: Cluster,
}

/// Error of starting an embedded node.
#[derive(Debug, thiserror::Error)]
pub enum EmbeddedNodeError {
    /// The node did not start. It left no resources behind.
    #[error(transparent)]
    NotStarted(#[from] StartError),
    /// The client could not connect to the cluster. The node does not run.
    #[error(transparent)]
    NotReached(#[from] Error),
}

impl EmbeddedNode {
    /// Starts a node, which joins or creates a cluster, and connects to it. Returns when the node is a
    /// member.
    ///
    /// # Errors
    /// See [`EmbeddedNodeError`]. The error for an invalid setting names it by its flag of `hoard node`.
    pub async fn launch(options: NodeOptions) -> Result<Self, EmbeddedNodeError> {
        Self::launch_with(options, Config::new(Vec::<String>::new())).await
    }

    /// As [`Self::launch`], with settings for the client: its user, and TLS to the other nodes. They need no address.
    /// Without credentials, the client uses the node's `requirepass`.
    ///
    /// # Errors
    /// As [`Self::launch`].
    pub async fn launch_with(
        options: NodeOptions,
        client: Config,
    ) -> Result<Self, EmbeddedNodeError> {
        let node = settings::Config::from(options);
        node.check().map_err(StartError::Refused)?;
        let mut config = client.without_urls()?;
        config.password = config.password.or_else(|| node.requirepass.clone());
        let node = Arc::new(Node::start(node, Environment::system()).await?);
        let local_address = node.addresses().endpoints().listen.to_string();
        config.addresses.insert(0, local_address.clone());
        config.connector =
            Arc::new(Inside { node: Arc::clone(&node), local_address, others: config.connector });
        match Cluster::connect_with(config.clone()).await {
            Ok(cluster) => Ok(Self { node, connections: config, cluster }),
            Err(error) => {
                node.shutdown().await;
                Err(error.into())
            }
        }
    }

    /// Client of the cluster. Requests for keys led by this node use no socket.
    #[must_use]
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Connection settings of this client, for example for a [`HoardLevel`](crate::level::HoardLevel), which
    /// then accesses this node without a socket.
    ///
    /// ```no_run
    /// # use scatterhoard_client::embedded::EmbeddedNode;
    /// # async fn example(peer: EmbeddedNode) -> Result<(), scatterhoard_client::Error> {
    /// use scatterhoard_client::level::{HoardLevel, LevelConfig};
    ///
    /// let level = HoardLevel::connect(peer.connections().clone()).await?;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn connections(&self) -> &Config {
        &self.connections
    }

    /// The node.
    #[must_use]
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// Moves the node's data to other nodes, for at most this time, and stops the node.
    pub async fn leave(self, timeout: Duration) {
        self.node.leave(timeout).await;
        self.node.shutdown().await;
    }

    /// Stops a node that will return. With persistence, its data stays in its folder. Without, it [leaves](Self::leave).
    pub async fn stop(self, timeout: Duration) {
        self.node.stop(timeout).await;
        self.node.shutdown().await;
    }
}

/// Connects to this node inside the process, and to other nodes with another connector.
struct Inside {
    node: Arc<Node>,
    local_address: String,
    others: Arc<dyn Connector>,
}

impl Connector for Inside {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, std::io::Result<Box<dyn Stream>>> {
        if address != self.local_address {
            return self.others.connect(address);
        }
        let connected = self.node.connect().map(|stream| Box::new(stream) as Box<dyn Stream>);
        let too_many =
            || IoError::new(ErrorKind::ConnectionRefused, "the node has too many clients");
        std::future::ready(connected.ok_or_else(too_many)).boxed()
    }

    fn is_in_process(&self, address: &str) -> bool {
        address == self.local_address
    }
}
