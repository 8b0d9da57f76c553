//! Decides when to train a dictionary, and whether to use it.
//!
//! A *review* measures how the newest values compress with and without the dictionary. If that differs from the last training,
//! the values have changed, and it trains again. The result is used if it is clearly better on samples that it has not seen.
//! An earlier dictionary is preferred if it is about as good, so kinds of values that alternate do not add one each time.
//! Reviews without a result become rarer. After a new dictionary, they wait until new values have paid for its pass: otherwise
//! values that keep changing would have the whole store compressed again and again.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use super::codec::Codec;
use crate::table::key_hash::KeyHash;

/// With this many dictionaries, a review only chooses among them: to give one up would let its values grow. Each takes about half a
/// megabyte with its tables.
const DICTIONARIES_MAX: usize = 64;

/// Size of a dictionary, and of its samples. zstd recommends far more samples than dictionary.
const DICTIONARY_BYTES_MAX: usize = 64 << 10;
const SAMPLES_PER_DICTIONARY_MIN: usize = 8;
const SAMPLES_BYTES_MAX: usize = 2 << 20;

/// New samples that a review needs, and that it measures at most.
const REVIEWED_BYTES_MIN: usize = 32 << 10;
const REVIEWED_BYTES_MAX: usize = 128 << 10;

/// Only the start of a value is a sample: its rest mostly refers to that.
const SAMPLE_BYTES_MAX: usize = 16 << 10;

/// One in this many samples is kept from the training, to judge its result.
const HELD_OUT_INTERVAL: usize = 8;

/// Bytes of values between two reviews: after a new dictionary, at most, and at most after trainings without a result.
const INTERVAL_BYTES_MIN: usize = 2 << 20;
const INTERVAL_BYTES_MAX: usize = 8 << 20;
const FUTILE_INTERVAL_BYTES_MAX: usize = 256 << 20;

/// Passes may compress this many times the bytes of new values again, plus a fixed amount.
const PASS_FACTOR: usize = 2;
const DEBT_BYTES_MAX: usize = 32 << 20;

/// The values have changed if their compressed size differs by this factor.
const DRIFT_FACTOR: f64 = 1.2;

/// A training is repeated when there are this many times its samples.
const GROWTH_FACTOR: usize = 3;

/// A new dictionary must shrink values to this part of their size with the old one: all are compressed again for it.
const IMPROVEMENT: f64 = 0.95;

/// No dictionary helps if the samples together keep this part of their size.
const INCOMPRESSIBLE: f64 = 0.8;

/// The samples of a node, and the results of its reviews.
#[derive(Default)]
pub(super) struct Trainer {
    /// Newest first.
    samples: VecDeque<Arc<[u8]>>,
    samples_bytes: usize,
    /// Bytes of the samples since the last review, and of the values that they stand for.
    new_bytes: usize,
    seen_bytes: usize,
    interval_bytes: usize,
    /// Bytes that passes have compressed again, and that no new values have paid for.
    debt_bytes: usize,
    last_training: Option<Training>,
    request: Request,
    is_reviewing: bool,
}

/// A request for a review. It is served when no more follow, or with the next regular review.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Request {
    #[default]
    None,
    New,
    Waiting,
}

#[derive(Clone, Copy)]
struct Training {
    samples_bytes: usize,
    /// The [`shrinkage`] of its samples without a dictionary, and with the better one.
    profile: [f64; 2],
    /// True if its samples allowed no dictionary at all.
    was_skipped: bool,
}

/// The input of a review.
pub struct Review {
    samples: Vec<Arc<[u8]>>,
    new_bytes: usize,
    codec: Arc<Codec>,
    /// All that are in memory.
    dictionaries: Vec<Arc<Codec>>,
    last_training: Option<Training>,
    is_forced: bool,
}

/// The result of a review.
#[derive(Default)]
pub(super) struct Verdict {
    training: Option<Training>,
    codec: Option<Arc<Codec>>,
}

impl Trainer {
    /// Adds a value that stands for this many.
    pub(super) fn add_sample(&mut self, value: &[u8], weight: usize) {
        let sample = &value[..value.len().min(SAMPLE_BYTES_MAX)];
        self.samples.push_front(sample.into());
        self.samples_bytes += sample.len();
        self.new_bytes += sample.len();
        self.seen_bytes += weight * value.len();
        self.debt_bytes = self.debt_bytes.saturating_sub(PASS_FACTOR * weight * value.len());
        self.keep_newest(SAMPLES_BYTES_MAX);
    }

    /// Makes a review of only these values due at once.
    pub(super) fn replace_samples(&mut self, values: &[impl AsRef<[u8]>]) {
        self.keep_newest(0);
        (self.new_bytes, self.debt_bytes, self.request) = (0, 0, Request::Waiting);
        values.iter().for_each(|it| self.add_sample(it.as_ref(), 1));
    }

    pub(super) fn add_debt(&mut self, bytes: usize) {
        self.debt_bytes += bytes;
    }

    const fn may_review(&self) -> bool {
        self.new_bytes >= REVIEWED_BYTES_MIN && self.debt_bytes <= DEBT_BYTES_MAX
    }

    pub(super) const fn is_untrained(&self) -> bool {
        self.last_training.is_none()
    }

    pub(super) fn request_review(&mut self) {
        self.request = Request::New;
    }

    /// Records that a value has shrunk. That ends the long pause after samples that did not.
    pub(super) fn record_success(&mut self) {
        if self.last_training.is_some_and(|it| it.was_skipped)
            && std::mem::take(&mut self.interval_bytes) > INTERVAL_BYTES_MIN
        {
            self.seen_bytes = 0;
        }
    }

    pub(super) fn is_settled(&self) -> bool {
        !self.is_reviewing && (self.request == Request::None || !self.may_review())
    }

    pub(super) fn due_review(
        &mut self,
        codec: &Arc<Codec>,
        dictionaries: &[Weak<Codec>],
        is_forced: bool,
    ) -> Option<Review> {
        let is_due = is_forced
            || self.request == Request::Waiting
            || self.seen_bytes >= self.interval_bytes.max(INTERVAL_BYTES_MIN);
        if self.request == Request::New {
            self.request = Request::Waiting;
        }
        if !is_due || self.is_reviewing || !self.may_review() {
            return None;
        }
        (self.seen_bytes, self.request, self.is_reviewing) = (0, Request::None, true);
        Some(Review {
            samples: self.samples.iter().cloned().collect(),
            new_bytes: std::mem::take(&mut self.new_bytes),
            codec: Arc::clone(codec),
            dictionaries: dictionaries.iter().filter_map(Weak::upgrade).collect(),
            last_training: self.last_training,
            is_forced,
        })
    }

    /// Returns the new codec, if there is one.
    pub(super) fn finish(&mut self, Verdict { training, codec }: Verdict) -> Option<Arc<Codec>> {
        // The mode may have changed twice.
        std::mem::take(&mut self.is_reviewing).then_some(())?;
        let interval_bytes = self.interval_bytes.max(INTERVAL_BYTES_MIN);
        self.interval_bytes = match (training, &codec) {
            (_, Some(_)) => INTERVAL_BYTES_MIN,
            (Some(_), None) => (4 * interval_bytes).min(FUTILE_INTERVAL_BYTES_MAX),
            (None, None) => (2 * interval_bytes).min(INTERVAL_BYTES_MAX).max(interval_bytes / 2),
        };
        if let Some(training) = training {
            self.last_training = Some(training);
            self.keep_newest(self.new_bytes + training.samples_bytes);
        }
        codec
    }

    fn keep_newest(&mut self, bytes: usize) {
        while self.samples_bytes > bytes {
            self.samples_bytes -= self.samples.pop_back().expect("they have these bytes").len();
        }
    }
}

impl Review {
    pub(super) fn run(self) -> Verdict {
        let all = Vec::from_iter(self.samples.iter().map(|it| &**it));
        let (plain, newest) =
            (Codec::default(), first_bytes(&all, self.new_bytes.min(REVIEWED_BYTES_MAX)));
        let has_room = self.dictionaries.len() < DICTIONARIES_MAX;
        if self.is_forced {
            let training =
                Some(Training { samples_bytes: 0, profile: [1.0; 2], was_skipped: false });
            let codec = Codec::with_dictionary(&first_bytes(&all, 1024).concat());
            return Verdict { training, codec: codec.filter(|_| has_room).map(Arc::new) };
        }
        let has_drifted = |last: Training| {
            let profile = [&plain, &self.codec].map(|codec| shrinkage(codec, newest));
            profile
                .into_iter()
                .zip(last.profile)
                .any(|(now, then)| now.max(then) > DRIFT_FACTOR * now.min(then))
        };
        let samples = match self.last_training {
            Some(last) if has_drifted(last) => first_bytes(&all, self.new_bytes),
            Some(last) if total_bytes(&all) < GROWTH_FACTOR * last.samples_bytes => {
                return Verdict::default();
            }
            Some(_) | None => &all,
        };
        let (held_out, others) = hold_out(samples);
        let trained = has_room.then(|| train(&others)).flatten();
        let was_skipped = has_room && trained.is_none();
        let mut best = shrinkage(&self.codec, &held_out);
        let mut codec = None;
        for candidate in self.dictionaries.into_iter().chain(trained.map(Arc::new)) {
            let own = shrinkage(&candidate, &held_out);
            if own < IMPROVEMENT * best {
                best = own;
                codec = Some(candidate);
            }
        }
        let profile = [shrinkage(&plain, &held_out), best];
        Verdict {
            training: Some(Training { samples_bytes: total_bytes(samples), profile, was_skipped }),
            codec,
        }
    }
}

/// Trains a dictionary on the first of these values. `None`: none would help.
pub(super) fn train(values: &[&[u8]]) -> Option<Codec> {
    let samples = Vec::from_iter(values.iter().map(|it| &it[..it.len().min(SAMPLE_BYTES_MAX)]));
    let samples = first_bytes(&samples, SAMPLES_BYTES_MAX);
    let joined = first_bytes(samples, REVIEWED_BYTES_MAX).concat();
    let bytes_max = DICTIONARY_BYTES_MAX.min(total_bytes(samples) / SAMPLES_PER_DICTIONARY_MIN);
    (shrinkage(&Codec::default(), &[&joined]) < INCOMPRESSIBLE)
        .then(|| Codec::train(samples, bytes_max))?
}

/// The part of their size that samples keep.
fn shrinkage(codec: &Codec, samples: &[&[u8]]) -> f64 {
    let bytes: usize = samples.iter().map(|it| codec.compress(it, <[u8]>::len)).sum();
    bytes as f64 / total_bytes(samples).max(1) as f64
}

fn total_bytes(samples: &[&[u8]]) -> usize {
    samples.iter().map(|it| it.len()).sum()
}

/// The first samples that have this many bytes together, or all.
fn first_bytes<'s, 'v>(samples: &'s [&'v [u8]], bytes: usize) -> &'s [&'v [u8]] {
    let starts = samples.iter().scan(0, |end, it| Some(std::mem::replace(end, *end + it.len())));
    &samples[..starts.take_while(|&start| start < bytes).count()]
}

/// Separates the samples that judge a training from the others. Their positions are irregular: kinds of values may alternate,
/// and a kind that is only held out would make each dictionary look useless.
fn hold_out<'a>(samples: &[&'a [u8]]) -> (Vec<&'a [u8]>, Vec<&'a [u8]>) {
    let mut held_out = Vec::new();
    let mut others = Vec::new();
    for (number, chunk) in (0_u64..).zip(samples.chunks(HELD_OUT_INTERVAL)) {
        let at = KeyHash::new(&number.to_le_bytes(), 0).0 as usize % chunk.len();
        held_out.push(chunk[at]);
        others.extend(chunk[..at].iter().chain(&chunk[at + 1..]));
    }
    (held_out, others)
}
