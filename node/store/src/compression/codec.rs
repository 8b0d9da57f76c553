//! zstd frames, with or without a dictionary. They never leave the process, so they have no checksum.

use std::cell::RefCell;
use std::ops::Range;
use std::sync::atomic::AtomicBool;

use zstd::zstd_safe::{self, CCtx, CDict, DCtx, DDict};

/// zstd's default.
const LEVEL: i32 = 3;

/// Position of the id in a trained dictionary. RFC 8878, section 5.
const DICTIONARY_ID: Range<usize> = 4..8;

thread_local! {
    static COMPRESSION: RefCell<(CCtx<'static>, Vec<u8>)> = RefCell::default();
    static EXPANSION: RefCell<DCtx<'static>> = RefCell::default();
}

/// A way to compress. It never changes, and each item that uses it owns a reference. The default has no dictionary.
#[derive(Default)]
pub(crate) struct Codec {
    dictionary: Option<(CDict<'static>, DDict<'static>)>,
    /// True if its items have to get another codec, even a worse one.
    pub(super) is_retired: AtomicBool,
}

impl Codec {
    /// Trains a dictionary of at most this size: about 0.2 s for each megabyte of samples. `None`: they are too few or too
    /// uniform.
    pub(super) fn train(samples: &[&[u8]], bytes_max: usize) -> Option<Self> {
        let mut dictionary = zstd::dict::from_samples(samples, bytes_max).ok()?;
        // Frames would repeat any other id.
        dictionary.get_mut(DICTIONARY_ID)?.fill(0);
        Self::with_dictionary(&dictionary)
    }

    pub(super) fn with_dictionary(bytes: &[u8]) -> Option<Self> {
        let dictionary = (CDict::try_create(bytes, LEVEL)?, DDict::try_create(bytes)?);
        Some(Self { dictionary: Some(dictionary), is_retired: AtomicBool::new(false) })
    }

    /// Passes the frame of a value to `take`, which must not compress.
    pub(super) fn compress<T>(&self, value: &[u8], take: impl FnOnce(&[u8]) -> T) -> T {
        COMPRESSION.with_borrow_mut(|(context, frame)| {
            frame.clear();
            frame.reserve(zstd_safe::compress_bound(value.len()));
            let compressed = match &self.dictionary {
                Some((dictionary, _)) => context.compress_using_cdict(frame, value, dictionary),
                None => context.compress(frame, value, LEVEL),
            };
            compressed.expect("the buffer has room for any frame");
            take(frame)
        })
    }

    /// The value of a frame of this codec.
    pub(crate) fn expand(&self, frame: &[u8]) -> Vec<u8> {
        let mut value = Vec::with_capacity(plain_len(frame));
        let expanded = EXPANSION.with_borrow_mut(|context| match &self.dictionary {
            Some((_, dictionary)) => context.decompress_using_ddict(&mut value, frame, dictionary),
            None => context.decompress(&mut value, frame),
        });
        expanded.expect("this codec has made the frame");
        value
    }
}

/// The length of the value of a frame.
pub(crate) fn plain_len(frame: &[u8]) -> usize {
    let length = zstd_safe::get_frame_content_size(frame).ok().flatten();
    length.expect("the header of each frame has the length") as usize
}
