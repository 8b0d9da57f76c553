//! Id generators in a cluster of real processes.

use std::time::Duration;

use scatterhoard_client::Cluster as Client;
use scatterhoard_client::ids::{IdGenerator, IdsConfig, WorkerId};
use scatterhoard_client::register::{ClusterRegister, Register as _};
use scatterhoard_tests::process::{Cluster, runtime};

#[test]
fn a_generator_detects_each_recovery_of_the_partition_of_its_worker_id() {
    let (mut cluster, runtime) = (Cluster::new(3), runtime());
    let mut config = IdsConfig::new("orders");
    (config.lease, config.preferred) = (Duration::from_secs(2), WorkerId::new(3));
    let mut recoveries = Vec::new();
    for killed in [&[][..], &[0], &[0, 1], &[1, 2]] {
        killed.iter().for_each(|&node| cluster.kill(node));
        killed.iter().for_each(|&node| cluster.start(node));
        cluster.wait_ready();
        runtime.block_on(async {
            let client = Client::connect(cluster.addresses()).await.expect("it is ready");
            let ids = IdGenerator::lease(client.clone(), config.clone()).await.expect("a lease");
            ids.next().await.expect("an id");
            ids.close().await;
            let register = ClusterRegister::new(client.clone());
            let recovery = register.last_recovery(b"ids:orders:3").await.expect("it is ready");
            for addr in cluster.any_key_addrs() {
                let any_key = Client::connect([addr.to_string()]).await.expect("it is ready");
                let found = ClusterRegister::new(any_key).last_recovery(b"ids:orders:3").await;
                assert_eq!(found, Ok(recovery));
            }
            if let Some(recovery) = recovery {
                let end_of_wait = client.get(format!("ids:orders:recovery:{recovery}")).await;
                assert!(end_of_wait.expect("it is ready").is_some(), "the generator has waited");
            }
            recoveries.push(recovery);
        });
    }
    assert!(matches!(recoveries[..], [None, None, Some(a), Some(b)] if a != b), "{recoveries:?}");
}
