//! Executes geo commands from the parser through the log to the encoded reply.

use crate::strings::Server;

#[test]
fn replies_are_those_of_redis() {
    Server::new(1 << 20).check(include_str!("redis-7.2.11-geo.txt"));
}
