//! `ACL LOG`: the recent denials and failed authentications of this node.

use std::collections::VecDeque;

use parking_lot::Mutex;
use scatterhoard_command::acl::{Denial, Reason};
use scatterhoard_resp::Encoder;
use scatterhoard_store::UnixMillis;

/// A denial is added to an equal entry among this many, if that is not older than this. Both as in Redis.
const GROUPED_COUNT_MAX: usize = 10;
const GROUPED_MS_MAX: u64 = 60_000;

/// Longer texts are cut, because clients choose them.
const TEXT_BYTES_MAX: usize = 1024;

/// By [`Reason`].
const REASONS: [&str; 3] = ["command", "key", "channel"];

/// The place of a denied request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Context {
    TopLevel,
    Transaction,
    Script,
    Http,
}

/// A denied request.
pub(crate) struct Denied<'a> {
    /// `None`: a failed authentication.
    pub(crate) denial: Option<Denial<'a>>,
    pub(crate) context: Context,
    pub(crate) user: &'a [u8],
    /// As in `CLIENT LIST`.
    pub(crate) client: &'a str,
}

#[derive(Default)]
pub(crate) struct DenialLog(Mutex<State>);

#[derive(Default)]
struct State {
    /// Newest first.
    entries: VecDeque<Entry>,
    next_id: u64,
    /// By [`Reason`].
    counts: [u64; 3],
}

struct Entry {
    id: u64,
    kind: Kind,
    count: u64,
    created_ms: u64,
    updated_ms: u64,
    client: Vec<u8>,
}

#[derive(PartialEq, Eq)]
struct Kind {
    reason: Option<Reason>,
    context: Context,
    object: Vec<u8>,
    user: Vec<u8>,
}

impl DenialLog {
    pub(crate) fn add(&self, denied: &Denied<'_>, now: UnixMillis, count_max: usize) {
        let cut = |text: &[u8]| text[..text.len().min(TEXT_BYTES_MAX)].to_vec();
        let (reason, object) = denied.denial.map(|it| it.object()).unzip();
        let kind = Kind {
            reason,
            context: denied.context,
            object: cut(object.as_deref().unwrap_or(b"AUTH")),
            user: cut(denied.user),
        };
        let (mut state, updated_ms) = (self.0.lock(), now.millis());
        if let Some(reason) = reason {
            state.counts[reason as usize] += 1;
        }
        let is_equal =
            |it: &Entry| it.kind == kind && updated_ms.abs_diff(it.updated_ms) <= GROUPED_MS_MAX;
        let equal = state.entries.iter().take(GROUPED_COUNT_MAX).position(is_equal);
        let (id, count, created_ms) = match equal.and_then(|at| state.entries.remove(at)) {
            Some(equal) => (equal.id, equal.count + 1, equal.created_ms),
            None => (state.next_id, 1, updated_ms),
        };
        state.next_id = state.next_id.max(id + 1);
        state.entries.push_front(Entry {
            id,
            kind,
            count,
            created_ms,
            updated_ms,
            client: cut(denied.client.as_bytes()),
        });
        state.entries.truncate(count_max);
    }

    pub(crate) fn clear(&self) {
        self.0.lock().entries.clear();
    }

    /// The denials since the start, by their reason.
    pub(crate) fn denied_counts(&self) -> [(&'static str, u64); 3] {
        let counts = self.0.lock().counts;
        std::array::from_fn(|at| (REASONS[at], counts[at]))
    }

    /// Writes the reply to `ACL LOG`.
    pub(crate) fn put(&self, out: &mut Encoder<'_>, count_max: usize, now: UnixMillis) {
        let state = self.0.lock();
        out.array(state.entries.len().min(count_max));
        state.entries.iter().take(count_max).for_each(|entry| entry.put(out, now));
    }
}

impl Entry {
    fn put(&self, out: &mut Encoder<'_>, now: UnixMillis) {
        let text = |out: &mut Encoder<'_>, name: &str, value: &[u8]| {
            out.bulk(name.as_bytes());
            out.bulk(value);
        };
        let number = |out: &mut Encoder<'_>, name: &str, value: u64| {
            out.bulk(name.as_bytes());
            out.integer(value as i64);
        };
        let context = match self.kind.context {
            Context::TopLevel => "toplevel",
            Context::Transaction => "multi",
            Context::Script => "lua",
            Context::Http => "http",
        };
        out.map(10);
        number(out, "count", self.count);
        text(out, "reason", self.kind.reason.map_or("auth", |it| REASONS[it as usize]).as_bytes());
        text(out, "context", context.as_bytes());
        text(out, "object", &self.kind.object);
        text(out, "username", &self.kind.user);
        out.bulk(b"age-seconds");
        out.double(now.millis().saturating_sub(self.updated_ms) as f64 / 1000.0);
        text(out, "client-info", &self.client);
        number(out, "entry-id", self.id);
        number(out, "timestamp-created", self.created_ms);
        number(out, "timestamp-last-updated", self.updated_ms);
    }
}
