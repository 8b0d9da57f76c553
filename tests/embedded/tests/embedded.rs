//! An application with an embedded node, as a member of a cluster of real processes.
#![cfg(test)]

use std::time::Duration;

use scatterhoard_client::embedded::{EmbeddedNode, EmbeddedNodeError, NodeOptions, Policy};
use scatterhoard_client::{Cluster as Client, Command, Config, NodeAddr, TlsConfig};
use scatterhoard_tests::process::certificates::Authority;
use scatterhoard_tests::process::leaders::slots_led_by;
use scatterhoard_tests::process::{Cluster, PortBlock, Ports, runtime, tool, wait_until};

const KEYS_COUNT: usize = 300;

/// Timeout, much longer than it takes until a new member leads its share of the partitions.
const TIMEOUT: Duration = Duration::from_secs(90);

fn options_at(ports: Ports) -> NodeOptions {
    NodeOptions::new()
        .listen(ports.listen())
        .any_key(ports.any_key())
        .http(ports.http())
        .peer(ports.peer())
}

#[test]
fn an_embedded_node_leads_partitions_and_hands_them_over_when_it_leaves() {
    let mut cluster = Cluster::new(2);
    let runtime = runtime();
    let block = PortBlock::reserve();
    let ports = block.ports(0);
    let options = options_at(ports).join(vec![cluster.ports(0).peer().to_string()]);
    let peer = runtime.block_on(EmbeddedNode::launch(options)).expect("it joins");
    let first_addr = cluster.ports(0).listen();
    wait_until("the application leads a share", TIMEOUT, || {
        !slots_led_by(first_addr, ports.listen()).is_empty()
    });
    let keys: Vec<_> = (0..KEYS_COUNT).map(|number| format!("k{number}")).collect();
    runtime.block_on(async {
        let pairs: Vec<_> = keys.iter().map(|key| (key, key)).collect();
        for outcome in peer.cluster().set_many(&pairs).await {
            outcome.expect("a write is done in peace");
        }
        let found = peer.cluster().get_many(&keys).await.expect("reads are answered");
        let expected = keys.iter().map(|key| Some(key.as_bytes()));
        assert!(found.iter().map(|it| it.as_deref()).eq(expected));
        peer.leave(Duration::from_secs(20)).await;
    });
    cluster.wait_ready();
    runtime.block_on(async {
        let client = Client::connect([first_addr.to_string()]).await.expect("two nodes are left");
        let found = client.get_many(&keys).await.expect("reads are answered");
        assert!(found.iter().all(Option::is_some), "what it held was handed over");
    });
}

#[test]
fn options_take_effect_and_are_checked_like_flags() {
    let (runtime, block) = (runtime(), PortBlock::reserve());
    let ports = block.ports(0);
    let options = options_at(ports).maxmemory(50_000_000).maxmemory_policy(Policy::AllKeysLfu);
    let refused = runtime.block_on(EmbeddedNode::launch(options.clone().replicas_min(4)));
    assert_eq!(refused.err().unwrap().to_string(), "--min-replicas 4 is more than --replicas 3");

    let node = runtime.block_on(EmbeddedNode::launch(options)).expect("it starts");
    let port = ports.any_key().port().to_string();
    for (name, value) in [("maxmemory", "50000000"), ("maxmemory-policy", "allkeys-lfu")] {
        let printed = tool::run("redis-cli", ["-p", &port, "CONFIG", "GET", name]).stdout;
        assert_eq!(printed, format!("{name}\n{value}\n"));
    }
    runtime.block_on(node.stop(Duration::ZERO));
}

#[test]
fn each_way_to_start_refuses_settings_that_would_open_the_node() {
    let (runtime, dir) = (runtime(), tempfile::tempdir().unwrap());
    let any = ([127, 0, 0, 1], 0).into();
    let base = || {
        NodeOptions::new()
            .listen(any)
            .any_key(any)
            .http(any)
            .peer(any)
            .contact_timeout(Duration::ZERO)
            .requirepass(Some("password".to_owned()))
            .unixsocket(Some(dir.path().join("socket")))
    };
    let token = |text: &str| base().admin_token(Some(text.to_owned()));
    for (options, flag) in [
        (token(""), "--admin-token-file"),
        (token("\u{feff}\r\n"), "--admin-token-file"),
        (base().unixsocket_mode(Some(770)), "--unixsocketperm"),
        (base().tls_client_ca(Some("ca.crt".into())), "--tls"),
    ] {
        let client = Config::new(Vec::<String>::new());
        for result in [
            runtime.block_on(EmbeddedNode::launch(options.clone())),
            runtime.block_on(EmbeddedNode::launch_with(options, client)),
        ] {
            let error = result.err().unwrap_or_else(|| panic!("started despite {flag}"));
            assert!(error.to_string().starts_with(flag), "{error}");
        }
    }
    let harmless = token("t").unixsocket_mode(Some(0o770));
    let node = runtime.block_on(EmbeddedNode::launch(harmless)).expect("it starts");
    runtime.block_on(node.stop(Duration::ZERO));
}

#[test]
fn an_embedded_node_uses_tls_only_for_other_nodes() {
    let authority = Authority::new();
    // Nodes announce 127.0.0.1, so the certificate has only the name of the seed.
    let extensions = "-addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:localhost";
    let server = authority.issue("server", extensions);
    let access = ["--tls", "required", "--requirepass", "s3cret"];
    let cluster = Cluster::with_flags(1, &[&server.node_flags()[..], &access].concat());
    let other = cluster.ports(0);
    let block = PortBlock::reserve();
    let options = options_at(block.ports(0))
        .join(vec![other.peer().to_string()])
        .requirepass(Some("s3cret".to_owned()));
    let url = format!("rediss://default:s3cret@localhost:{}", other.listen().port());
    let mut client = Config::new([url]);
    client.connect_timeout = TIMEOUT;
    client.read_timeout = TIMEOUT;
    client.request_timeout = TIMEOUT;
    client.tls.insert(TlsConfig::default()).ca_file = Some(authority.ca().into());
    runtime().block_on(async {
        let node = Box::pin(EmbeddedNode::launch_with(options, client)).await.unwrap();
        let client = node.cluster();
        let ping = Command::read("PING");
        for addr in [block.ports(0).listen(), other.listen()] {
            let addr = NodeAddr::new(&addr.to_string());
            client.run_on_node(&addr, &ping, client.request_deadline()).await.unwrap();
        }
        node.node().shutdown().await;
    });
}

#[test]
fn a_node_does_not_start_on_ports_that_are_in_use() {
    let block = PortBlock::reserve();
    let options = options_at(block.ports(0));
    runtime().block_on(async {
        let peer = EmbeddedNode::launch(options.clone()).await.expect("it starts");
        peer.cluster().set("k", "v").await.expect("it is ready");
        let second = EmbeddedNode::launch(options).await;
        assert!(matches!(second, Err(EmbeddedNodeError::NotStarted(_))), "the ports are in use");
        peer.leave(Duration::ZERO).await;
    });
}
