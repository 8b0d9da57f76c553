//! Nodes of a release before the last one are refused. No node creates a cluster or loses its data because of that.
#![expect(clippy::disallowed_methods, reason = "the faked peers have real threads")]

use std::fs;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

use scatterhoard_ring::LAST_RELEASE;
use scatterhoard_tests::process::resp::Value;
use scatterhoard_tests::process::{Cluster, hoard_path, sleep_for, wait_until};
use serde_json::Value as Json;

use super::{CREATION_TIME, TIMEOUT, assert_waits};
use crate::persistence::{End, Stored, files};
use crate::release::V0_1_5;

fn advice() -> String {
    format!("upgrade all nodes to {LAST_RELEASE} first, and run `hoard upgrade`")
}

/// The hello of a node of release 0.1.5. `cluster` is zero unless it is a member.
fn old_hello(cluster: u128) -> Vec<u8> {
    let (node, message_bytes_max) = (7_u64.to_be_bytes(), (1_u64 << 30).to_be_bytes());
    [&cluster.to_be_bytes()[..], &node, &[0], &message_bytes_max, &[9; 32], b"\x050.1.5\x00"]
        .concat()
}

fn write_packet(stream: &mut TcpStream, payload: &[u8]) -> io::Result<()> {
    stream
        .write_all(&[b"Hrdp\x00\x06", &(payload.len() as u16).to_be_bytes()[..], payload].concat())
}

fn read_packet(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut header = [0; 8];
    stream.read_exact(&mut header)?;
    let mut payload = vec![0; u16::from_be_bytes([header[6], header[7]]).into()];
    stream.read_exact(&mut payload).map(|()| payload)
}

/// A peer port that welcomes every caller as a node of release 0.1.5 does, until it is dropped.
struct OldNode {
    addr: SocketAddr,
    is_stopped: Arc<AtomicBool>,
    /// True after a caller has sent an empty proof, from which a real node learns that a cluster expects it.
    is_warned: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl OldNode {
    fn listen(addr: SocketAddr) -> Self {
        let listener = TcpListener::bind(addr).expect("the port is free");
        let [is_stopped, is_warned] = [(); 2].map(|()| Arc::new(AtomicBool::new(false)));
        let (stopped, warned) = (Arc::clone(&is_stopped), Arc::clone(&is_warned));
        let welcome = move |mut stream: TcpStream| -> io::Result<()> {
            stream.set_read_timeout(Some(CREATION_TIME))?;
            read_packet(&mut stream)?;
            write_packet(&mut stream, &[&[0][..], &old_hello(0), &[0; 32]].concat())?;
            warned.fetch_or(read_packet(&mut stream)?.is_empty(), Ordering::Relaxed);
            Ok(())
        };
        let thread = thread::spawn(move || {
            for stream in listener.incoming().take_while(|_| !stopped.load(Ordering::Relaxed)) {
                let _closed = stream.and_then(&welcome);
            }
        });
        Self { addr, is_stopped, is_warned, thread: Some(thread) }
    }
}

impl Drop for OldNode {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        let _woken = TcpStream::connect(self.addr);
        let _joined = self.thread.take().map(JoinHandle::join);
    }
}

/// The map and the data files of a folder. Its other files record each start.
fn data_of(folder: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let is_data =
        |it: &PathBuf| it.ends_with("map") || it.extension().is_some_and(|it| it == "hoard");
    let read = |it: PathBuf| (it.clone(), fs::read(it).expect("it is readable"));
    let data = Vec::from_iter(files(folder).into_iter().filter(is_data).map(read));
    assert!(data.len() > 2, "a map, the controller and a partition");
    data
}

fn set_key(cluster: &Cluster) {
    assert_eq!(cluster.client().execute_with_retries(&[b"SET", b"k", b"v"]), Value::ok());
}

#[track_caller]
fn assert_has_key(cluster: &mut Cluster, created: &Json) {
    cluster.wait_ready();
    assert_eq!(
        cluster.client().execute_with_retries(&[b"GET", b"k"]),
        Value::Bulk(Some("v".into()))
    );
    (0..cluster.len()).for_each(|node| assert_eq!(&cluster.status(node)["cluster"], created));
}

/// Checks that a node logs the way to upgrade, and has no cluster after the time in which it would create one.
#[track_caller]
fn assert_stays_outside(cluster: &mut Cluster, node: usize) {
    wait_until("the log has the advice", TIMEOUT, || cluster.log(node).contains(&advice()));
    sleep_for(CREATION_TIME);
    assert_eq!(cluster.exit_status(node), None);
    assert_eq!(cluster.status(node)["cluster"], Json::Null);
}

#[test]
fn an_old_caller_gets_the_way_to_upgrade() {
    let cluster = Cluster::new(1);
    let mut stream = TcpStream::connect(cluster.ports(0).peer()).unwrap();
    write_packet(&mut stream, &[&[0; 9][..], &old_hello(0)].concat()).unwrap();
    let refusal = String::from_utf8(read_packet(&mut stream).unwrap()).unwrap();
    assert!(refusal.starts_with("\x01release 0.1.5") && refusal.ends_with(&advice()), "{refusal}");
}

#[test]
fn an_old_node_at_the_address_of_a_member_learns_that_it_is_expected() {
    let mut cluster = Cluster::new(3);
    cluster.kill(0);
    let old = OldNode::listen(cluster.ports(0).peer());
    wait_until("it is warned", TIMEOUT, || old.is_warned.load(Ordering::Relaxed));
}

#[test]
fn a_node_among_old_ones_creates_no_cluster() {
    let mut cluster = Cluster::new(3);
    (0..3).for_each(|node| cluster.kill(node));
    let _old = [1, 2].map(|node| OldNode::listen(cluster.ports(node).peer()));
    cluster.start(0);
    assert_waits(&cluster, 0, &advice());
    assert_stays_outside(&mut cluster, 0);
}

#[test]
fn a_node_among_old_ones_keeps_its_folder() {
    let mut stored = Stored::of_binary(hoard_path(), 3, "always", &[]);
    set_key(&stored.cluster);
    let created = stored.cluster.status(0)["cluster"].clone();
    stored.end_all(End::Kill);
    let data = data_of(&stored.folder(0));

    let old = [1, 2].map(|node| OldNode::listen(stored.cluster.ports(node).peer()));
    stored.cluster.start(0);
    assert_waits(&stored.cluster, 0, &advice());
    sleep_for(CREATION_TIME);
    assert_waits(&stored.cluster, 0, &advice());
    stored.cluster.kill(0);
    assert!(data == data_of(&stored.folder(0)), "the folder has changed");

    drop(old);
    (0..3).for_each(|node| stored.cluster.start(node));
    assert_has_key(&mut stored.cluster, &created);
}

mod long {
    mod releases {
        use super::super::*;

        #[test]
        fn a_node_beside_34d5ca31_is_refused_in_both_directions_and_keeps_its_folder() {
            let old = &V0_1_5.binary();
            let mut stored = Stored::of_binary(old, 3, "always", &[]);
            set_key(&stored.cluster);
            let created = stored.cluster.status(0)["cluster"].clone();
            let try_alone = |stored: &mut Stored, refused: &Path, accepted: &Path| {
                stored.cluster.kill(0);
                let (data, earlier_bytes) =
                    (data_of(&stored.folder(0)), stored.cluster.log(0).len());
                stored.cluster.start_binary(0, refused);
                wait_until("it is refused", TIMEOUT, || {
                    stored.cluster.log(0)[earlier_bytes..].contains(&advice())
                });
                sleep_for(CREATION_TIME);
                assert_eq!(stored.cluster.hoard(0, "ready").status, Some(1));
                stored.cluster.kill(0);
                assert!(data == data_of(&stored.folder(0)), "the folder has changed");
                stored.cluster.start_binary(0, accepted);
                assert_has_key(&mut stored.cluster, &created);
            };
            try_alone(&mut stored, hoard_path(), old);

            // Folders may skip a release, if all nodes stop.
            stored.end_all(End::Stop);
            (0..3).for_each(|node| stored.cluster.start(node));
            assert_has_key(&mut stored.cluster, &created);
            try_alone(&mut stored, old, hoard_path());
        }

        #[test]
        fn a_node_without_a_list_beside_34d5ca31_creates_no_cluster_in_both_directions() {
            let old = &V0_1_5.binary();
            for (refused, members) in [(hoard_path(), old.as_path()), (old, hoard_path())] {
                let mut cluster = Cluster::of_binary(members, 3, &[]);
                // It then remembers no members.
                assert!(cluster.stop(0).success());
                cluster.set_flags(0, &[]);
                cluster.start_binary(0, refused);
                assert_stays_outside(&mut cluster, 0);
            }
        }
    }
}
