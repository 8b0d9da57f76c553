//! Executes `SORT` from the parser through the log to the encoded reply.

use crate::strings::Server;

#[test]
fn replies_are_those_of_redis() {
    Server::new(1 << 20).check(include_str!("redis-7.2.11-sort.txt"));
}

#[test]
fn in_one_slot_a_pattern_needs_the_hash_tag_of_the_key() {
    Server::new(100).check(
        "sort t by {t}* get {t}:*->f get # get constant => *0
         sort t by w* => -ERR BY option of SORT denied in Cluster mode.
         sort t by {u}* => -ERR BY option of SORT denied in Cluster mode.
         sort t by t* => -ERR BY option of SORT denied in Cluster mode.
         sort t get *{t} => -ERR GET option of SORT denied in Cluster mode.
         sort t get {t*} => -ERR GET option of SORT denied in Cluster mode.
         sort {}{t} get {}{t}* => -ERR GET option of SORT denied in Cluster mode.
         sort t get * store t => -ERR GET option of SORT denied in Cluster mode.",
    );
}

#[test]
fn members_with_equal_weights_are_sorted_as_bytes() {
    Server::new(100).check(
        "sadd t c a b => :3
         sort t by nosort => *3 $1 a $1 b $1 c
         sort t by {t}* alpha desc => *3 $1 c $1 b $1 a",
    );
}
