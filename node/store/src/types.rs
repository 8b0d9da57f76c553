//! One module for each type of value, with the operations on it. [`crate::collection`] has the container that hashes,
//! lists, sets, sorted sets and streams share.

pub(crate) mod bitmap;
pub(crate) mod bloom;
pub(crate) mod geo;
pub(crate) mod hash;
pub(crate) mod hyperloglog;
pub(crate) mod list;
pub(crate) mod set;
pub(crate) mod sorted_set;
pub(crate) mod stream;
pub(crate) mod string;
