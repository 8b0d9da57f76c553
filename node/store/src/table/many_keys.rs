//! Reads of many keys: `MGET`, `EXISTS` and `TOUCH`.
//!
//! Their time is that of cache misses, which overlap as in [`super::prefetch`]. Unlike a prefetch, each stage keeps its
//! result for the next one, so the slot, the hash and the place of a key are computed once.
//!
//! The reads are never inlined, so that their arrays do not enlarge the stack frame of `GET`.

use std::borrow::Cow;

use crate::Reply;
use crate::collection::replies::integer;
use crate::table::bucket::Bucket;
use crate::table::item::{Item, prefetch};
use crate::table::key_hash::KeyHash;
use crate::table::prefetch::PREFETCH_KEYS_MAX;
use crate::table::reader::Reader;
use crate::table::slot_table::SlotTable;

/// The search for one key.
#[derive(Clone, Copy)]
struct Search<'s> {
    table: &'s SlotTable,
    hash: KeyHash,
    /// `None` if the table is empty.
    bucket: Option<&'s Bucket>,
    /// The first item with the tag of the key.
    candidate: Option<&'s Item>,
}

impl<'s> Search<'s> {
    #[inline]
    fn finish(&self, key: &[u8]) -> Option<&'s Item> {
        match self.candidate? {
            item if item.key() == key => Some(item),
            _ => self.table.find(self.hash, key),
        }
    }
}

impl<'s> Reader<'s> {
    /// `MGET`. As in Redis, it returns `Nil` for a value that is not a string.
    #[inline(never)]
    pub(crate) fn values(&self, keys: &[&[u8]]) -> Reply<'s> {
        let (mut values, mut compressed) = (Vec::with_capacity(keys.len()), Vec::new());
        self.find_each(keys, |item, hash| {
            self.count_read(keys[values.len()], hash, item);
            let item = item.inspect(|item| self.touch(item, hash));
            let string = item.filter(|it| it.kind().is_string());
            compressed
                .extend(string.filter(|it| it.needs_expansion()).map(|it| (values.len(), it)));
            let value = string.filter(|it| !it.needs_expansion()).map(Item::uncompressed_value);
            // For the encoding of the reply: the end of a value may be beyond the lines that are loaded.
            let value = value.inspect(|value| prefetch(*value));
            values.push(value.map_or(Reply::Nil, |value| Reply::Bulk(Cow::Borrowed(value))));
        });
        if !compressed.is_empty() {
            let plain_bytes = values.iter().map(crate::reply_bytes).sum();
            let expanded_bytes = compressed.iter().map(|(_, it)| it.value_len()).sum();
            if let Err(error) = self.limits.check_expanded(expanded_bytes, plain_bytes) {
                return Reply::Error(error);
            }
        }
        for (at, item) in compressed {
            values[at] = Reply::Bulk(self.string_of(item));
        }
        Reply::Array(values)
    }

    /// `EXISTS`.
    #[inline(never)]
    pub(crate) fn count_existing(&self, keys: &[&[u8]]) -> Reply<'s> {
        let mut count = 0_usize;
        match keys {
            [key] => count += usize::from(self.find(key).is_some()),
            _ => self.find_each(keys, |item, _| count += usize::from(item.is_some())),
        }
        integer(count)
    }

    /// `TOUCH`. It also records uses for a client with `CLIENT NO-TOUCH`, and of negative entries, which it does not count.
    #[inline(never)]
    pub(crate) fn touch_existing(&self, keys: &[&[u8]]) -> Reply<'s> {
        let reader = Self { touches: true, ..*self };
        let mut count = 0_usize;
        self.find_each_live(keys, |item, hash| {
            self.sample_touch(hash);
            if let Some(item) = item {
                reader.touch(item, hash);
                count += usize::from(!item.is_negative());
            }
        });
        integer(count)
    }

    /// Passes the result of [`Self::find`] and the hash of each key to `each`, in order.
    #[inline]
    fn find_each(&self, keys: &[&[u8]], mut each: impl FnMut(Option<&'s Item>, KeyHash)) {
        self.find_each_live(keys, |item, hash| each(item.filter(|it| !it.is_negative()), hash));
    }

    /// The same, including negative entries.
    #[inline]
    fn find_each_live(&self, keys: &[&[u8]], mut each: impl FnMut(Option<&'s Item>, KeyHash)) {
        for keys in keys.chunks(PREFETCH_KEYS_MAX) {
            let mut searches = [None; PREFETCH_KEYS_MAX];
            let searches = &mut searches[..keys.len()];
            self.search(keys, searches);
            for (search, key) in searches.iter().flatten().zip(keys) {
                let item = search.finish(key);
                each(item.filter(|item| search.table.is_live(item, self.now)), search.hash);
            }
        }
    }

    /// Fills a search for each key. Each loop uses the memory that the previous one has started to load.
    fn search(&self, keys: &[&[u8]], searches: &mut [Option<Search<'s>>]) {
        for (search, key) in searches.iter_mut().zip(keys) {
            let table = self.table(key);
            table.prefetch_buckets_address();
            let hash = KeyHash::new(key, self.seed);
            *search = Some(Search { table, hash, bucket: None, candidate: None });
        }
        for search in searches.iter_mut().flatten() {
            search.bucket = search.table.bucket_for(search.hash).inspect(|it| prefetch(*it));
        }
        for bucket in searches.iter().flatten().filter_map(|search| search.bucket) {
            bucket.prefetch_tags();
            // In a small store, this is the whole vector, and the next stage need not wait for it.
            prefetch(bucket.items());
        }
        for search in searches.iter_mut().flatten() {
            let candidate = search.bucket.and_then(|it| it.tagged(search.hash.tag()).next());
            search.candidate = candidate.inspect(|it| prefetch(*it));
        }
        searches.iter().flatten().filter_map(|search| search.candidate).for_each(Item::prefetch);
    }
}
