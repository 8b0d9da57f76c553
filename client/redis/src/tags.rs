//! Tags in a Redis server.
//!
//! There is one clock, and a key for each tag with the time of its last invalidation. An entry with tags
//! stores the time at which its load began: when its lease was granted, or just before it was set. It is
//! stale if one of its tags has a later time, or none: the eviction of a tag's key costs loads.
//!
//! *Why a late fill does not restore an old value.* The loader reads the source after it has the time of its
//! lease. If a tag is invalidated later, the time of the tag is later; so the fill is refused, or the stored
//! entry is stale. A tag without a time is usually new, and gets the time of the load. It may also have been
//! invalidated since and then evicted. To refuse all fills with new tags for this case was rejected, since
//! entries with tags of their own would be loaded twice.
//!
//! **Cached values.** An entry with tags is cached only if the keys of its tags were read over the same
//! connection, so the server pushes their next change. [`TaggedEntries`] maps tags to entries; it is updated
//! before the tags are read.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::aux_keys;
use crate::scripts::{RAISE_SCRIPT, ScriptCall, TICK_SCRIPT};
use crate::server::Server;
use scatterhoard_client::level::LeaseToken;
use scatterhoard_client::level::freshness::FreshnessMap;
use scatterhoard_client::{Command, Effect, Error, Value};

/// Maximum number of pairs of a tag and an entry: about 20 MB. Beyond it, all cached values are invalidated,
/// and the map is cleared.
const PAIRS_COUNT_MAX: usize = 1 << 16;

/// Maximum number of tags in one report of hits: a few for each of its entries.
const REPORTED_TAGS_COUNT_MAX: usize = 2048;

/// Minimum number of stored lease times before expired ones are removed.
const LEASES_COUNT_MIN: usize = 1024;

/// Map from tags to the entries that this process has read.
#[derive(Default)]
pub(crate) struct TaggedEntries {
    pairs: Mutex<Pairs>,
}

#[derive(Default)]
struct Pairs {
    by_tag: HashMap<Bytes, HashSet<Bytes>>,
    /// The keys of the last tags of each entry. Only for entries in `by_tag`, which bounds it.
    by_key: HashMap<Bytes, Vec<Bytes>>,
    count: usize,
}

impl TaggedEntries {
    /// Records the tags of an entry. Must precede the read of the tags.
    pub(crate) fn record(&self, freshness: &FreshnessMap, key: &Bytes, tags: &[Bytes]) {
        let mut pairs = self.pairs.lock();
        if pairs.count + tags.len() > PAIRS_COUNT_MAX {
            pairs.invalidate_all(freshness);
        }
        for tag in tags {
            if pairs.by_tag.entry(tag.clone()).or_default().insert(key.clone()) {
                pairs.count += 1;
            }
        }
        match tags {
            [] => pairs.by_key.remove(key),
            _ => pairs
                .by_key
                .insert(key.clone(), tags.iter().map(|tag| aux_keys::tag(tag)).collect()),
        };
    }

    /// Appends the keys of the tags of these entries. An entry is lost with them, so they are in use as well.
    pub(crate) fn add_tag_keys(&self, keys: &mut Vec<Bytes>) {
        let pairs = self.pairs.lock();
        let tags: BTreeSet<_> =
            keys.iter().filter_map(|key| pairs.by_key.get(key)).flatten().collect();
        keys.extend(tags.into_iter().take(REPORTED_TAGS_COUNT_MAX).cloned());
    }

    /// Processes the invalidation of a tag: its entries changed.
    pub(crate) fn tag_changed(&self, freshness: &FreshnessMap, tag: &Bytes) {
        let mut pairs = self.pairs.lock();
        let Some(keys) = pairs.by_tag.remove(tag) else { return };
        pairs.count -= keys.len();
        // Under the lock: an entry that is recorded from now on is covered by the next change.
        for key in keys {
            pairs.by_key.remove(&key);
            freshness.key_changed(key);
        }
    }

    /// Invalidates all cached values: any key may have changed.
    pub(crate) fn all_keys_changed(&self, freshness: &FreshnessMap) {
        self.pairs.lock().invalidate_all(freshness);
    }
}

impl Pairs {
    /// Invalidates all cached values, then clears the map. The order matters: an entry is recorded after its
    /// load began, so the load of every entry that is removed here began earlier, and is invalidated.
    fn invalidate_all(&mut self, freshness: &FreshnessMap) {
        freshness.all_keys_changed();
        *self = Self::default();
    }
}

/// Times of the tags' clock at which load leases were granted.
pub(crate) struct Leases {
    times: Mutex<Times>,
}

struct Times {
    by_token: HashMap<LeaseToken, (u64, Instant)>,
    count_max: usize,
}

impl Leases {
    pub(crate) fn new() -> Self {
        let times = Times { by_token: HashMap::new(), count_max: LEASES_COUNT_MIN };
        Self { times: Mutex::new(times) }
    }

    pub(crate) fn record(&self, token: LeaseToken, time: u64, duration: Duration) {
        let now = Instant::now();
        let mut times = self.times.lock();
        if times.by_token.len() >= times.count_max {
            times.by_token.retain(|_, (_, until)| *until > now);
            times.count_max = (times.by_token.len() * 2).max(LEASES_COUNT_MIN);
        }
        times.by_token.insert(token, (time, now + duration));
    }

    pub(crate) fn take(&self, token: LeaseToken) -> Option<u64> {
        self.times.lock().by_token.remove(&token).map(|(time, _)| time)
    }
}

impl Server {
    /// Reads the tags' clock.
    pub(crate) async fn read_tag_clock(&self, deadline: Instant) -> Result<u64, Error> {
        let answer =
            self.cluster.run_until(Command::read("GET").key(aux_keys::CLOCK), deadline).await?;
        match answer.value.into_bytes()? {
            Some(time) => parse_number(&time),
            None => self.advance_tag_clock(deadline).await,
        }
    }

    /// Advances the tags' clock.
    async fn advance_tag_clock(&self, deadline: Instant) -> Result<u64, Error> {
        let call = ScriptCall {
            script: &TICK_SCRIPT,
            effect: Effect::Reads,
            keys: vec![Bytes::from_static(aux_keys::CLOCK)],
            arguments: Vec::new(),
        };
        match self.run(call, deadline).await?.value.into_bytes()? {
            Some(time) => parse_number(&time),
            None => Err(Error::BadReply("the tag clock returned no time".to_owned())),
        }
    }

    /// Ensures that each tag has a time, by default `time`, and returns the latest time of these tags.
    pub(crate) async fn init_tag_times(
        &self,
        tags: &[Bytes],
        time: u64,
        deadline: Instant,
    ) -> Result<u64, Error> {
        // Marked as a read, so it may be sent again: it is idempotent.
        let init_command = |tag: &Bytes| {
            let command = Command::read("SET").key(aux_keys::tag(tag)).arg(time.to_string());
            command.arg("NX").arg("GET")
        };
        let commands: Vec<_> = tags.iter().map(init_command).collect();
        let mut latest = time;
        for answer in self.cluster.run_many_until(commands, deadline).await {
            if let Some(tag_time) = answer?.value.into_bytes()? {
                latest = latest.max(parse_number(&tag_time)?);
            }
        }
        Ok(latest)
    }

    /// Time to store in an entry with these tags that is about to be set.
    pub(crate) async fn new_entry_time(
        &self,
        tags: &[Bytes],
        deadline: Instant,
    ) -> Result<u64, Error> {
        if tags.is_empty() {
            return Ok(0);
        }
        loop {
            let time = self.read_tag_clock(deadline).await?;
            if self.init_tag_times(tags, time, deadline).await? == time {
                return Ok(time);
            }
            // A tag was invalidated in between.
            if Instant::now() >= deadline {
                return Err(Error::NotDone(
                    "too many concurrent invalidations of its tags".to_owned(),
                ));
            }
        }
    }

    /// Returns true if a tag makes an entry with this time stale. `times`: content of the keys of its tags.
    pub(crate) fn is_stale(entry_time: u64, times: &[Value]) -> bool {
        times.iter().any(|time| match time {
            Value::Bytes(digits) => parse_number(digits).map_or(true, |time| time > entry_time),
            _ => true,
        })
    }

    /// Makes entries with one of these tags stale.
    pub(crate) async fn advance_tag_times(
        &self,
        tags: &[Bytes],
        deadline: Instant,
    ) -> Result<(), Error> {
        let time = Bytes::from(self.advance_tag_clock(deadline).await?.to_string());
        let call = |tag: &Bytes| ScriptCall {
            script: &RAISE_SCRIPT,
            // Marked as a read, so it may be sent again: it is idempotent.
            effect: Effect::Reads,
            keys: vec![aux_keys::tag(tag)],
            arguments: vec![time.clone()],
        };
        let answers = self.run_all(tags.iter().map(call).collect(), deadline).await;
        answers.into_iter().try_for_each(|answer| answer.map(drop))
    }
}

fn parse_number(digits: &[u8]) -> Result<u64, Error> {
    let number = std::str::from_utf8(digits).ok().and_then(|digits| digits.parse().ok());
    number.ok_or_else(|| Error::BadReply("the time of a tag is not a number".to_owned()))
}
