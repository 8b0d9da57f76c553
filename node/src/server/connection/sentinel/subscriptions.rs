//! The subscriptions of a connection to the Sentinel port. They are apart from the channels of the Redis ports, so nobody
//! can publish a switch, or read the messages of programs here.

use scatterhoard_command::{Glob, TopicKind};
use scatterhoard_resp::Encoder;

use super::topology::Event;

/// More than Redis Sentinel has channels, and longer than their names.
const COUNT_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 128;

#[derive(Default)]
pub(super) struct Subscriptions(Vec<(TopicKind, Vec<u8>)>);

impl Subscriptions {
    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn add(&mut self, kind: TopicKind, names: &[&[u8]], out: &mut Encoder<'_>) {
        let count = self.0.len() + names.iter().filter(|name| !self.has(kind, name)).count();
        if count > COUNT_MAX || names.iter().any(|name| name.len() > NAME_BYTES_MAX) {
            let text = format!(
                "the Sentinel port allows {COUNT_MAX} subscriptions of {NAME_BYTES_MAX} bytes each"
            );
            return out.error("ERR", text);
        }
        for name in names {
            if !self.has(kind, name) {
                self.0.push((kind, name.to_vec()));
            }
            self.confirm(kind, "subscribe", Some(name), out);
        }
    }

    /// Without names, it removes all of this kind.
    pub(super) fn remove(&mut self, kind: TopicKind, names: &[&[u8]], out: &mut Encoder<'_>) {
        let names: Vec<_> = match names {
            [] => self.0.iter().filter(|it| it.0 == kind).map(|it| it.1.clone()).collect(),
            _ => names.iter().map(|name| name.to_vec()).collect(),
        };
        if names.is_empty() {
            self.confirm(kind, "unsubscribe", None, out);
        }
        for name in names {
            self.0.retain(|it| it.0 != kind || it.1 != name);
            self.confirm(kind, "unsubscribe", Some(&name), out);
        }
    }

    pub(super) fn deliver(&self, event: &Event, out: &mut Encoder<'_>) {
        let (channel, text) = (event.channel.as_bytes(), event.text.as_bytes());
        for (kind, name) in &self.0 {
            let words: &[&[u8]] = match kind {
                TopicKind::Channel if name == channel => &[b"message", channel, text],
                TopicKind::Pattern if Glob::new(name).matches(channel) => {
                    &[b"pmessage", name, channel, text]
                }
                TopicKind::Channel | TopicKind::Pattern | TopicKind::Shard => continue,
            };
            out.push(words.len());
            words.iter().for_each(|word| out.bulk(word));
        }
    }

    fn has(&self, kind: TopicKind, name: &[u8]) -> bool {
        self.0.iter().any(|it| it.0 == kind && it.1 == name)
    }

    fn confirm(&self, kind: TopicKind, verb: &str, name: Option<&[u8]>, out: &mut Encoder<'_>) {
        let prefix = if kind == TopicKind::Pattern { "p" } else { "" };
        out.push(3);
        out.bulk(format!("{prefix}{verb}").as_bytes());
        out.bulk_or_null(name);
        out.integer(self.0.len() as i64);
    }
}
