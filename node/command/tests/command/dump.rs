//! Restores the payloads of other servers.

use crate::strings::Server;

#[test]
fn collections_of_redis_and_valkey_are_restored() {
    Server::new(1 << 20).check(include_str!("redis-dumps.txt"));
}
