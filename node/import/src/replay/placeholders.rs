//! Keys of unsupported types during a replay. Each is a marked string with the description of its type, so it is renamed,
//! moved and deleted like any key, and is reported only if it remains.

use scatterhoard_rdb::payload::split;
use scatterhoard_store::{Expiry, Reply, SetCondition, Write, keys_of_write};
use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::databases::{Databases, Outcome};
use super::{Failure, printable};
use crate::input::Input;
use crate::rdb::unsupported;
use crate::{Item, Value};

pub(super) struct Placeholders {
    /// Random, so that no string of a file starts with it.
    mark: [u8; 16],
    are_used: bool,
}

impl Placeholders {
    pub(super) fn new(seed: u64) -> Self {
        Self { mark: xxh3_128_with_seed(b"placeholder", seed).to_le_bytes(), are_used: false }
    }

    /// The type in an argument of `RESTORE`, if it is unsupported.
    pub(super) fn describe_dump(dump: &[u8]) -> Option<String> {
        let (encoding, body) = split(dump)?;
        unsupported::skip_value(&mut Input::new(body), encoding).ok()?
    }

    pub(super) fn reveal(&self, mut item: Item) -> Item {
        if let Item::Key(key) = &mut item
            && let Value::String(value) = &key.value
            && let Some(description) = value.strip_prefix(&self.mark)
        {
            key.value = Value::Unsupported(printable(description));
        }
        item
    }
}

impl Databases {
    pub(super) fn set_placeholder(
        &mut self,
        key: &[u8],
        description: &str,
        expiry: Expiry,
    ) -> Outcome {
        self.placeholders.are_used = true;
        self.set(key, &[&self.placeholders.mark, description.as_bytes()].concat(), expiry)
    }

    /// Executes a command of a module or for an array. Returns `None` for other commands.
    pub(super) fn execute_foreign(&mut self, name: &[u8], args: &[&[u8]]) -> Option<Outcome> {
        let description = match name.split_inclusive(|&byte| byte == b'.').next()? {
            b"arset" | b"armset" | b"arinsert" | b"arring" | b"arseek" | b"ardel"
            | b"ardelrange" => unsupported::ARRAY,
            b"vadd" | b"vrem" | b"vsetattr" => "the module type vectorset",
            b"json." => "a type of the module JSON",
            b"bf." | b"cf." | b"cms." | b"topk." | b"tdigest." => {
                "a type of the module RedisBloom or valkey-bloom"
            }
            b"ts." => "a type of the module RedisTimeSeries",
            [.., b'.'] => return Some(Err(Failure::unknown())),
            _ => return None,
        };
        let step = if name == b"json.mset" { 3 } else { usize::MAX };
        Some(args.iter().step_by(step).try_fold(Reply::Ok, |reply, key| {
            match self.table().contains(key) {
                true => Ok(reply),
                false => self.set_placeholder(key, description, Expiry::Clear),
            }
        }))
    }

    /// A foreign command may have removed its key. That shows when a write succeeded that needs another type, or no key.
    pub(super) fn remove_stale_placeholders(&mut self, write: &Write<'_>) {
        let keys = match write {
            _ if !self.placeholders.are_used => return,
            Write::Delete { .. } | Write::Expire { .. } | Write::Persist { .. } => return,
            Write::Set { when: SetCondition::Present, .. } => return,
            Write::Rename { from, to, .. } => Vec::from_iter((from != to).then_some(*to)),
            _ => keys_of_write(write).collect(),
        };
        let (mark, table) = (self.placeholders.mark, self.table());
        let is_placeholder =
            |key: &&[u8]| table.string(key).is_some_and(|it| it.starts_with(&mark));
        let keys = keys.into_iter().filter(is_placeholder).collect();
        table.write(Write::Delete { keys });
    }
}
