//! Lists the keys that the source or the target has in some slots of a database, each one once.
//!
//! The caller must notice primaries that fail, and slots that change their owner: their keys may be missing.

use anyhow::{Context as _, anyhow};
use scatterhoard_resp::Value;
use scatterhoard_slots::Slot;
use scatterhoard_url::RemoteAddr;

use super::connection::word;
use super::failure::Retries;
use super::key_writer::Route;
use super::primaries::Primaries;
use super::reply::{self, BadReply};
use super::sink::Sink;
use super::source::{KeySet, PAGE_KEYS_COUNT, Slots};

/// The key that marks the target of an unfinished live import. It is neither copied nor compared.
pub(super) const MARKER_KEY: &str = "hoard-import-in-progress";

pub(super) struct KeyScan {
    pub(super) route: Route,
    pub(super) slots: Slots,
    /// The last one is being scanned. The target follows them.
    sources_left: Vec<RemoteAddr>,
    cursor: Vec<u8>,
    listed: KeySet,
    target_retries: Retries,
}

impl KeyScan {
    pub(super) fn new(route: Route, slots: Slots, primaries: &Primaries) -> Self {
        let owners = primaries.nodes.iter().filter(|node| node.map.owned.overlaps(&slots));
        let sources_left = owners.map(|node| node.addr.clone()).collect();
        let (listed, target_retries) = Default::default();
        Self { route, slots, sources_left, cursor: word(0), listed, target_retries }
    }

    /// Omits a key from the later pages. Returns true if it could have been in one.
    pub(super) fn skip(&mut self, key: &[u8]) -> bool {
        self.slots.contains(Slot::for_key(key)) && self.listed.insert(key)
    }

    /// The next keys; `None` at the end.
    pub(super) fn next_page(
        &mut self,
        primaries: &mut Primaries,
        sink: &mut Sink,
    ) -> anyhow::Result<Option<Vec<Vec<u8>>>> {
        if self.slots.is_empty() {
            return Ok(None);
        }
        let (cursor, count) = (std::mem::replace(&mut self.cursor, word(0)), word(PAGE_KEYS_COUNT));
        let scan: [&[u8]; 4] = [b"SCAN", &cursor, b"COUNT", &count];
        let mut keys = Vec::new();
        if let Some(addr) = self.sources_left.last() {
            if let Some(node) = primaries.nodes.iter_mut().find(|node| node.addr == *addr)
                && let Some(page) = node.attempt(Some(self.route.from), |it| it.query_one(&scan))?
            {
                (self.cursor, keys) =
                    parse_page(page).with_context(|| anyhow!("SCAN of {addr} failed"))?;
            }
        } else {
            sink.select(self.route.to)?;
            match parse_page(sink.call(&scan)?) {
                Ok(page) => (self.cursor, keys) = page,
                // A cursor can become invalid. The scan then starts again.
                Err(error) => {
                    self.target_retries.wait(&format!("SCAN of the target failed: {error}"))?;
                    return Ok(Some(keys));
                }
            }
        }
        keys.retain(|key| key != MARKER_KEY.as_bytes() && self.skip(key));
        if self.cursor == b"0" && self.sources_left.pop().is_none() {
            self.slots = Slots::none();
        }
        Ok(Some(keys))
    }
}

fn parse_page(page: Value) -> Result<(Vec<u8>, Vec<Vec<u8>>), BadReply> {
    let [cursor, keys] = reply::tuple(page)?;
    Ok((reply::bytes(cursor)?, reply::strings(keys)?))
}
