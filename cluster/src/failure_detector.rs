//! Failure detector: determines from gossip heartbeats which nodes are alive. No clock: time is an argument.
//!
//! chitchat's detector quickly detects live nodes. But with many peers or busy cores it also quickly declares
//! nodes dead, because it treats a pause of this process as a timeout of all others. So its result is
//! sufficient for "alive", but a node is dead only after a fixed timeout, measured while this process was
//! running.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// Minimum timeout of a live node, in intervals, regardless of chitchat's detector.
const TIMEOUT_INTERVALS_MIN: u32 = 10;

/// Maximum timeout of a node, in intervals, regardless of chitchat's detector.
const TIMEOUT_INTERVALS_MAX: u32 = 15;

/// Maximum age of a heartbeat that shows that a node runs now, in intervals.
const NEWS_INTERVALS_MAX: u32 = 2;

/// Detects failures of nodes that are identified by `Id`.
pub(crate) struct FailureDetector<Id> {
    interval: Duration,
    /// Total time for which this process was running.
    uptime: Duration,
    last_tick: Option<Instant>,
    records: BTreeMap<Id, HeartbeatRecord>,
}

struct HeartbeatRecord {
    heartbeat: u64,
    /// Value of `uptime` when the heartbeat last increased.
    last_increase: Duration,
    alive: bool,
}

impl<Id: Ord + Clone> FailureDetector<Id> {
    pub(crate) fn new(interval: Duration) -> Self {
        Self { interval, uptime: Duration::ZERO, last_tick: None, records: BTreeMap::new() }
    }

    /// Records the current time. Must be called once per interval; a longer gap was a pause of this process,
    /// in which it could not receive anything.
    pub(crate) fn tick(&mut self, now: Instant) {
        let elapsed = self
            .last_tick
            .map_or(Duration::ZERO, |last_tick| now.saturating_duration_since(last_tick));
        self.uptime += elapsed.min(2 * self.interval);
        self.last_tick = Some(now);
    }

    /// Returns true if the node is alive. `heartbeat`: its latest heartbeat; `detected`: the result of
    /// chitchat's detector.
    pub(crate) fn is_alive(&mut self, id: &Id, heartbeat: u64, detected: bool) -> bool {
        let uptime = self.uptime;
        let new = HeartbeatRecord { heartbeat, last_increase: uptime, alive: false };
        let record = self.records.entry(id.clone()).or_insert(new);
        if heartbeat > record.heartbeat {
            record.heartbeat = heartbeat;
            record.last_increase = uptime;
        }
        let silence = uptime - record.last_increase;
        let stays_alive = record.alive && silence <= TIMEOUT_INTERVALS_MIN * self.interval;
        record.alive = stays_alive || detected && silence <= TIMEOUT_INTERVALS_MAX * self.interval;
        record.alive
    }

    /// Returns true if the heartbeat of the node has just increased.
    pub(crate) fn has_news(&self, id: &Id) -> bool {
        let age_max = NEWS_INTERVALS_MAX * self.interval;
        self.records.get(id).is_some_and(|it| self.uptime - it.last_increase <= age_max)
    }

    /// Removes nodes that gossip has forgotten.
    pub(crate) fn retain(&mut self, known: impl Fn(&Id) -> bool) {
        self.records.retain(|id, _| known(id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_millis(200);

    struct Timeline {
        detector: FailureDetector<&'static str>,
        now: Instant,
    }

    impl Timeline {
        fn begin() -> Self {
            let mut detector = FailureDetector::new(INTERVAL);
            let now = Instant::now();
            detector.tick(now);
            Self { detector, now }
        }

        fn after(&mut self, pause: Duration) {
            self.now += pause;
            self.detector.tick(self.now);
        }

        /// Number of intervals until a node without new heartbeats is dead.
        fn intervals_until_dead(&mut self, detected: bool) -> u32 {
            (1..100)
                .find(|_| {
                    self.after(INTERVAL);
                    !self.detector.is_alive(&"n", 2, detected)
                })
                .unwrap()
        }
    }

    #[test]
    fn a_node_becomes_alive_when_chitchat_detects_it() {
        let mut timeline = Timeline::begin();
        assert!(!timeline.detector.is_alive(&"n", 1, false));
        assert!(timeline.detector.is_alive(&"n", 2, true));
    }

    #[test]
    fn a_silent_node_is_dead_after_a_fixed_timeout() {
        for (detected, intervals) in [(false, 11), (true, 16)] {
            let mut timeline = Timeline::begin();
            assert!(timeline.detector.is_alive(&"n", 2, true));
            assert_eq!(timeline.intervals_until_dead(detected), intervals);
        }
    }

    #[test]
    fn a_pause_of_this_process_makes_no_node_dead() {
        let mut timeline = Timeline::begin();
        assert!(timeline.detector.is_alive(&"n", 2, true));
        timeline.after(Duration::from_secs(60));
        assert!(timeline.detector.is_alive(&"n", 2, false));
        timeline.after(INTERVAL);
        assert!(timeline.detector.is_alive(&"n", 3, false), "the node stays alive after the pause");
    }

    #[test]
    fn a_dead_node_stays_dead_until_chitchat_detects_it() {
        let mut timeline = Timeline::begin();
        assert!(timeline.detector.is_alive(&"n", 2, true));
        timeline.intervals_until_dead(false);
        assert!(!timeline.detector.is_alive(&"n", 3, false));
        assert!(timeline.detector.is_alive(&"n", 4, true));
    }
}
