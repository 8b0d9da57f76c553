use parking_lot::Mutex;
use scatterhoard_ring::{Slot, SlotRange};
use scatterhoard_store::{
    CollectionWrite, End, ListWrite, Step, Write, encode_header, encode_step,
};

use super::*;

/// Clients with this number or a higher one cannot be reached.
const UNREACHABLE: u64 = 100;

struct Leader {
    store: Store,
    queue: WaitQueue,
    now: Now,
    woken: Arc<Mutex<Vec<u64>>>,
}

fn id(client: u64) -> WaiterId {
    WaiterId { node: NodeId::new(1), client }
}

impl Leader {
    fn new() -> Self {
        let now = Now { instant: Instant::now(), time: UnixMillis::new(1) };
        Self {
            store: Store::new(SlotRange::ALL, 7, 1000),
            queue: WaitQueue::default(),
            now,
            woken: Arc::default(),
        }
    }

    fn enter(&mut self, client: u64, keys: &[&str], stage: Stage) -> Turn {
        self.now.instant += Duration::from_millis(1);
        let woken = Arc::clone(&self.woken);
        let wake = Box::new(move || {
            woken.lock().push(client);
            client < UNREACHABLE
        });
        let keys = keys.iter().map(|key| (key.as_bytes().into(), Awaited::ListElement)).collect();
        let waiter =
            Waiter { id: id(client), since: self.now.instant, keys, destination: None, wake };
        self.queue.enter(&mut self.store, waiter, stage, self.now)
    }

    fn write(&mut self, key: &str, op: ListWrite<'_>) {
        let (key, mut entry) = (key.as_bytes(), Vec::new());
        encode_header(&mut entry, self.now.time);
        let write = Write::Collection { key, op: CollectionWrite::List { op } };
        encode_step(&mut entry, &Step { slot: Slot::for_key(key), write });
        self.store.apply(self.store.applied_index() + 1, &entry, None).unwrap();
        let keys = self.store.take_changed_keys();
        self.queue.wake(&mut self.store, keys, self.now);
    }

    fn push(&mut self, key: &str, count: usize) {
        self.write(
            key,
            ListWrite::Push { end: End::Back, values: vec![b"v"; count], only_if_exists: false },
        );
    }

    fn pop_and_leave(&mut self, client: u64, key: &str) {
        self.write(key, ListWrite::Pop { end: End::Front, count: None });
        self.queue.leave(&mut self.store, id(client), self.now);
    }

    fn take_woken(&self) -> Vec<u64> {
        std::mem::take(&mut self.woken.lock())
    }
}

#[test]
fn clients_are_woken_one_at_a_time_in_the_order_of_their_arrival() {
    let mut leader = Leader::new();
    for client in [3, 1, 2] {
        assert_eq!(leader.enter(client, &["other", "jobs"], Stage::First), Turn::Wait);
    }
    assert_eq!(leader.enter(3, &["other", "jobs"], Stage::Renewal), Turn::Wait);
    leader.push("jobs", 2);
    assert_eq!(leader.take_woken(), [3]);
    leader.pop_and_leave(3, "jobs");
    assert_eq!(leader.take_woken(), [1]);
    leader.pop_and_leave(1, "jobs");
    assert!(leader.take_woken().is_empty());
    leader.queue.leave(&mut leader.store, id(2), leader.now);
    assert!(leader.queue.lines.is_empty() && leader.queue.bytes == 0);
}

#[test]
fn a_new_client_goes_ahead_only_if_there_are_elements_for_all_earlier_ones() {
    let mut leader = Leader::new();
    leader.enter(1, &["jobs"], Stage::First);
    leader.push("jobs", 1);
    assert_eq!(leader.enter(2, &["jobs"], Stage::First), Turn::Wait);
    leader.push("jobs", 2);
    assert_eq!(leader.enter(3, &["jobs"], Stage::First), Turn::Ready);
}

#[test]
fn a_timeout_is_not_reported_while_an_element_exists() {
    let mut leader = Leader::new();
    leader.enter(1, &["jobs"], Stage::First);
    leader.enter(2, &["jobs"], Stage::First);
    assert_eq!(leader.enter(3, &["jobs"], Stage::Last), Turn::Wait);
    leader.push("jobs", 1);
    assert_eq!(leader.enter(2, &["jobs"], Stage::Last), Turn::Ready);
}

#[test]
fn clients_that_are_unreachable_or_silent_lose_their_turn() {
    let mut leader = Leader::new();
    for client in [UNREACHABLE, 1, 2] {
        leader.enter(client, &["jobs"], Stage::First);
    }
    leader.push("jobs", 1);
    assert_eq!(leader.take_woken(), [UNREACHABLE, 1]);
    leader.now.instant += RENEWAL_INTERVAL;
    assert_eq!(leader.enter(2, &["jobs"], Stage::Renewal), Turn::Ready);
}
