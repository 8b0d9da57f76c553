//! The network of a run: a bridge, a namespace for each host that has power, cuts between them, and their names.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::FileExt as _;
use std::process::Command;

use anyhow::Result;
use scatterhoard_launch::{Ports, wrap};
use scatterhoard_operator::{Address, Cut, Peer};

use crate::sandbox::Sandbox;

const PEER_PORT: u16 = 16379;

pub(crate) struct Network {
    sandbox: Sandbox,
    powered: BTreeSet<Address>,
    cuts: Vec<Cut>,
}

fn octet(address: Address) -> u8 {
    u8::try_from(address.0).expect("a sequence has few hosts")
}

pub(crate) fn advertised_ip(address: Address) -> Ipv4Addr {
    Ipv4Addr::new(10, 2, 0, octet(address))
}

fn second_ip(address: Address) -> Ipv4Addr {
    Ipv4Addr::new(10, 1, 0, u8::MAX - octet(address))
}

pub(crate) fn ports(address: Address) -> Ports {
    Ports::derived_from(SocketAddr::from((advertised_ip(address), 6379)))
}

pub(crate) fn join_entry(peer: &Peer) -> String {
    match peer {
        Peer::Advertised(address) => format!("{}:{PEER_PORT}", advertised_ip(*address)),
        Peer::Second(address) => format!("{}:{PEER_PORT}", second_ip(*address)),
        Peer::Name(name) => format!("{name}:{PEER_PORT}"),
    }
}

/// Returns the same command on a host that has power.
pub(crate) fn on_host(address: Address, command: &Command) -> Command {
    let mut enter = Command::new("nsenter");
    enter.arg(format!("--net=/run/netns/host{}", address.0));
    wrap(enter, command)
}

impl Network {
    pub(crate) fn new(sandbox: Sandbox) -> Result<Self> {
        // All hardware addresses are fixed, so that the ARP caches stay valid while hosts come and go.
        let bridge = "link add switch address 02:00:00:00:01:01 up type bridge
            address add 10.2.1.1/16 dev switch
            link set lo up";
        sandbox.run_script("ip -batch", bridge)?;
        sandbox.replace_setting("hosts", "")?;
        sandbox.replace_setting("nsswitch.conf", "hosts: files\n")?;
        sandbox.replace_setting("host.conf", "multi on\n")?;
        Ok(Self { sandbox, powered: BTreeSet::new(), cuts: Vec::new() })
    }

    pub(crate) fn power_on(&mut self, address: Address) -> Result<()> {
        if !self.powered.insert(address) {
            return Ok(());
        }
        let Address(number) = address;
        let outside = format!(
            "netns add host{number}
            link add host{number} up master switch type veth peer name eth0 netns host{number}"
        );
        let inside = format!(
            "link set lo up
            address add {}/16 dev eth0
            address add {}/16 dev eth0
            link set eth0 address 02:00:00:00:00:{number:02x} up",
            advertised_ip(address),
            second_ip(address)
        );
        self.sandbox.run_script("ip -batch", &outside)?;
        self.sandbox.run_script(&format!("ip -netns host{number} -batch"), &inside)
    }

    /// Deletes the namespace too, or its sockets would still send their data after the next start.
    pub(crate) fn power_off(&mut self, address: Address) -> Result<()> {
        if !self.powered.remove(&address) {
            return Ok(());
        }
        let script = format!("link delete host{0}\nnetns delete host{0}", address.0);
        self.sandbox.run_script("ip -batch", &script)
    }

    pub(crate) fn set_cuts(&mut self, cuts: &[Cut]) -> Result<()> {
        if self.cuts == cuts {
            return Ok(());
        }
        self.cuts = cuts.to_vec();
        let mut script = "add table bridge site
            add chain bridge site cuts { type filter hook forward priority 0; }
            flush chain bridge site cuts\n"
            .to_owned();
        let mut block = |Address(from), Address(to), packets: &str| {
            let way = format!("iifname host{from} oifname host{to}");
            writeln!(script, "add rule bridge site cuts {way} {packets} drop")
        };
        for cut in cuts {
            if cut.is_total {
                block(cut.from, cut.to, "ether type ip")?;
                block(cut.to, cut.from, "ether type ip")?;
            } else {
                block(cut.from, cut.to, &format!("tcp dport {PEER_PORT}"))?;
            }
        }
        self.sandbox.run_script("nft --file", &script)
    }

    pub(crate) fn publish(&self, names: &BTreeMap<String, Vec<Address>>) -> Result<()> {
        let mut text = String::new();
        for (name, addresses) in names {
            addresses.iter().try_for_each(|&it| writeln!(text, "{} {name}", advertised_ip(it)))?;
        }
        // A mounted file cannot be replaced, and a node could read a truncated one.
        let file = File::options().write(true).open("/run/hosts")?;
        let length = file.metadata()?.len() as usize;
        Ok(file.write_all_at(format!("{text:\n<length$}").as_bytes(), 0)?)
    }
}
