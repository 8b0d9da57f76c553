//! The cost of TLS, for clients and between nodes.

mod reconnects;

use std::io::Write;
use std::time::Duration;

use scatterhoard_load::{Command, Load, Session, StopWhen, Topology};
use tempfile::NamedTempFile;

pub(super) use self::reconnects::sum_of_terms;
use crate::certificate::Certificate;
use crate::measure::{Setup, measure_load, measure_load_when_connected};
use crate::process::CpuPin;
use crate::report::Section;

const KEYS_COUNT: u64 = 100_000;

/// Time until the first progress report of the generator.
const WARM_UP: Duration = Duration::from_millis(100);

pub(super) fn run(setup: &Setup, section: &mut Section) -> anyhow::Result<()> {
    section.note = format!(
        "100,000 keys. GET: one node, TLS 1.3, without handshakes. {} SET: three nodes with a secret, clients without TLS. Reconnects: \
         each client opens a connection to each of three nodes, all at once, with full handshakes and RSA 2048. \
         Times are the worst of up to three rounds, and counts their sums; worst ms is the latency of another \
         client's SET. Elections are new terms of partitions. Three nodes share all CPUs with their clients.",
        setup.pins.description()
    );
    let certificate = Certificate::create()?;
    reads(setup, section, &certificate)?;

    let mut secret = NamedTempFile::new()?;
    secret.write_all(b"the secret of a benchmark that runs only on loopback")?;
    let secret_file = secret.path().display().to_string();
    let secret_flags = ["--secret-file", &secret_file];
    replicated_writes(setup, section, &secret_flags)?;

    let flags = [&secret_flags[..], &certificate.node_flags()].concat();
    let Some(cluster) = setup.launcher.hoard_cluster_with(&flags)? else { return Ok(()) };
    section.cases.push(reconnects::measure(setup, &cluster, &certificate.client)?);
    Ok(())
}

fn load(setup: &Setup, command: Command) -> Load {
    let mut load = setup.load(command);
    load.workload.keys = setup.amount(KEYS_COUNT);
    load
}

fn reads(setup: &Setup, section: &mut Section, certificate: &Certificate) -> anyhow::Result<()> {
    let (launcher, pin) = (&setup.launcher, setup.pins.server);
    let mut systems = Vec::from_iter(launcher.hoard_node(pin, &certificate.node_flags())?);
    systems.extend(launcher.tls_peers(pin, certificate)?);
    systems.iter().try_for_each(|it| setup.fill(it, &load(setup, Command::Set).workload))?;
    for pipeline in [1, 16] {
        let until = StopWhen::Elapsed(WARM_UP + setup.seconds(1));
        let load = Load { pipeline, until, ..load(setup, Command::Get) };
        let title = format!("GET, pipeline {pipeline}");
        section.cases.push(setup.interleave(title, &systems, |system| {
            let topology = Topology::any_key(vec![system.tls_address()], Session::default())
                .with_tls(Some(certificate.client.clone()));
            measure_load_when_connected(system, &topology, &load, setup.pins.generator)
        })?);
    }
    Ok(())
}

fn replicated_writes(
    setup: &Setup,
    section: &mut Section,
    secret_flags: &[&str],
) -> anyhow::Result<()> {
    let mut systems = Vec::new();
    for flags in [["--peer-tls", "yes"], ["--peer-tls", "no"]] {
        let cluster = setup.launcher.hoard_cluster_with(&[secret_flags, &flags].concat())?;
        systems.extend(cluster.map(|cluster| cluster.named(flags.join(" "))));
    }
    for (title, clients) in [("SET, 1 client", 1), ("SET, 64 clients", 64)] {
        let load = Load { clients, ..load(setup, Command::Set) };
        section.cases.push(setup.interleave(title.into(), &systems, |system| {
            measure_load(system, &load, CpuPin::Anywhere)
        })?);
    }
    Ok(())
}
