//! File descriptor limit: raises it as far as the system allows, and limits the number of clients
//! accordingly. Every connection needs a descriptor.

use std::io;

use rlimit::Resource;
use scatterhoard_node::settings::Config;
use tracing::warn;

/// Number of descriptors that are reserved: five listening sockets, 64 connections to `--http`, 64 from peers
/// that have not authenticated, the runtime, and two connections in each direction for 28 peers. A larger
/// cluster needs a higher limit.
const RESERVED_COUNT: usize = 256;

/// Further descriptors for a data folder: two for each of 30 replicas, and the small files.
const DATA_FILES_COUNT: usize = 64;

fn reserved_count(config: &Config) -> usize {
    RESERVED_COUNT + if config.data_dir.is_some() { DATA_FILES_COUNT } else { 0 }
}

/// Reason why no clients can be served.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FdLimitError {
    #[error("cannot read the limit on open files: {0}")]
    Unknown(#[from] io::Error),
    #[error(
        "this process may open only {limit} files, and a node needs {reserved} in addition to client \
         connections: raise the limit (ulimit -Hn)"
    )]
    TooFew { limit: usize, reserved: usize },
}

/// Raises the soft limit on open files to the hard one, and lowers the maximum number of clients to what that
/// allows, with a warning.
pub(crate) fn apply_fd_limit(config: Config) -> Result<Config, FdLimitError> {
    // If it cannot be raised, the current limit applies.
    let raised = rlimit::increase_nofile_limit(u64::MAX);
    let limit = raised.or_else(|_| Resource::NOFILE.get_soft())?;
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    let (requested, reserved) = (config.clients_max, reserved_count(&config));
    let config = limit_clients(limit, config).ok_or(FdLimitError::TooFew { limit, reserved })?;
    if config.clients_max < requested {
        warn!(
            requested,
            clients_max = config.clients_max,
            open_files_max = limit,
            "--max-clients lowered to fit the limit on open files (ulimit -Hn)"
        );
    }
    Ok(config)
}

/// The configuration with the number of clients reduced to the available descriptors; `None` if there are
/// none.
fn limit_clients(limit: usize, config: Config) -> Option<Config> {
    let clients_limit = limit.checked_sub(reserved_count(&config)).filter(|&count| count > 0)?;
    let clients_max = config.clients_max.min(clients_limit);
    let clients_requested =
        Some(config.clients_max).filter(|&it| it > clients_limit && config.is_given("max-clients"));
    Some(Config { clients_max, clients_limit, clients_requested, ..config })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn max_clients_is_limited_by_the_open_files() {
        let limited = |limit| {
            let config = Config { clients_max: 1000, ..Config::default() };
            limit_clients(limit, config).map(|config| (config.clients_max, config.clients_limit))
        };
        assert_eq!(limited(1_048_576), Some((1000, 1_048_320)));
        assert_eq!(limited(1256), Some((1000, 1000)));
        assert_eq!(limited(1255), Some((999, 999)));
        assert_eq!(limited(257), Some((1, 1)));
        assert_eq!(limited(256), None);
        assert_eq!(limited(0), None);
    }
}
