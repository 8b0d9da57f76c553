//! zstd frames, with or without a dictionary. They never leave the process, so they have no checksum.

use std::cell::RefCell;

use zstd::zstd_safe::{self, CCtx, CDict, CParameter, DCtx, DDict};

/// zstd's default.
const LEVEL: i32 = 3;

thread_local! {
    static COMPRESSION: RefCell<(CCtx<'static>, Vec<u8>)> = RefCell::default();
    static EXPANSION: RefCell<DCtx<'static>> = RefCell::default();
}

/// A way to compress. It never changes, and each item that uses it owns a reference. The default has no dictionary.
#[derive(Default)]
pub(crate) struct Codec {
    dictionary: Option<(CDict<'static>, DDict<'static>)>,
}

impl Codec {
    /// Trains a dictionary of at most this size: about 0.2 s for each megabyte of samples. `None`: they are too few or too
    /// uniform.
    pub(super) fn train(samples: &[&[u8]], bytes_max: usize) -> Option<Self> {
        Self::with_dictionary(&zstd::dict::from_samples(samples, bytes_max).ok()?)
    }

    pub(super) fn with_dictionary(bytes: &[u8]) -> Option<Self> {
        let dictionary = (CDict::try_create(bytes, LEVEL)?, DDict::try_create(bytes)?);
        Some(Self { dictionary: Some(dictionary) })
    }

    /// Passes the frame of a value to `take`, which must not compress.
    pub(super) fn compress<T>(&self, value: &[u8], take: impl FnOnce(&[u8]) -> T) -> T {
        COMPRESSION.with_borrow_mut(|(context, frame)| {
            frame.clear();
            frame.reserve(zstd_safe::compress_bound(value.len()));
            let compressed = match &self.dictionary {
                Some((dictionary, _)) => compress_without_id(context, dictionary, value, frame),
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

/// Omits the id of the dictionary, which would take four bytes in each frame.
fn compress_without_id(
    context: &mut CCtx<'static>,
    dictionary: &CDict<'static>,
    value: &[u8],
    frame: &mut Vec<u8>,
) -> zstd_safe::SafeResult {
    context.set_parameter(CParameter::DictIdFlag(false))?;
    context.ref_cdict(dictionary)?;
    context.compress2(frame, value)?;
    // The context outlives the dictionary.
    context.disable_dictionary()
}

/// The length of the value of a frame.
pub(crate) fn plain_len(frame: &[u8]) -> usize {
    let length = zstd_safe::get_frame_content_size(frame).ok().flatten();
    length.expect("the header of each frame has the length") as usize
}
