//! Compression of strings: a local form of an item, like its address. Each replica chooses its own.
//!
//! - No step, read or snapshot can observe it. An item gives out only plain bytes and lengths, and a change of its form is no
//!   change for `WATCH`, tracking or eviction.
//! - Limits count plain bytes before a value is expanded: a megabyte of frames can hold a gigabyte of zeros.
//! - Commands report the plain size of a key. With a dictionary, the size of a guess would reveal the values of others.
//! - No key grows for a new dictionary. It keeps its earlier one while that is better, also if it is hot or replaced.
//! - A value that was changed in part stays plain.
//! - Memory that only waits for compression evicts no keys: see [`Store::uncounted_bytes`](crate::Store::uncounted_bytes).
//!
//! A node has one [`compressor::Compressor`], which holds the current [`codec`], and has it replaced by [`training`]. Each store
//! has a [`schedule`] of the items that change their form.

pub(crate) mod codec;
pub(crate) mod compressor;
pub(crate) mod estimate;
mod queue;
pub(crate) mod reads;
pub(crate) mod schedule;
pub(crate) mod training;
