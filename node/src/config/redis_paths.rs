//! The places of the files of Redis.

use std::path::PathBuf;

/// The directives of a redis.conf that name its files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RedisPaths {
    /// `dir`, as an absolute path.
    pub dir: PathBuf,
    /// `dbfilename`
    pub dump_name: String,
    /// `appenddirname`
    pub log_folder_name: String,
    /// `appendfilename`
    pub log_name: String,
}
