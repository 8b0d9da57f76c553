//! Finds the databases of a server that have keys. Some servers and proxies omit them from `INFO`.

use std::collections::BTreeMap;

use crate::data::transfer::connection::{Connection, word};
use crate::data::transfer::failure::Failure;
use crate::data::transfer::reply;
use crate::data::transfer::server_info::ServerInfo;
use crate::data::transfer::target::DATABASES_COUNT;

/// Limits the search on a server whose `INFO` has omitted a database.
const SEARCHED_COUNT_MAX: u32 = 1024;

/// The number of keys in each database; at least 1 for one that `INFO` omits. `named` is the database in the URL. The
/// connection starts in database 0, and ends in any.
pub(super) fn count_keys(
    connection: &mut Connection,
    named: Option<u32>,
) -> Result<Vec<(u32, u64)>, Failure> {
    let mut counts: BTreeMap<_, _> =
        ServerInfo::read(connection)?.keyspace().filter(|it| it.1 > 0).collect();
    let mut omits_some = add_if_omitted(connection, 0, &mut counts)?;
    // A server that accepts any number ignores it, and has only one database.
    if !select(connection, i32::MAX.cast_unsigned())? {
        for database in 1..SEARCHED_COUNT_MAX {
            let is_wanted = database < DATABASES_COUNT || omits_some || Some(database) <= named;
            if !is_wanted || !select(connection, database)? {
                break;
            }
            omits_some |= add_if_omitted(connection, database, &mut counts)?;
        }
    }
    Ok(counts.into_iter().collect())
}

fn select(connection: &mut Connection, database: u32) -> Result<bool, Failure> {
    Ok(reply::success(connection.query_one(&[b"SELECT", &word(database)])?).is_ok())
}

/// Returns true if the selected database has keys, but no count yet. `DBSIZE` may be as wrong as `INFO`.
fn add_if_omitted(
    connection: &mut Connection,
    database: u32,
    counts: &mut BTreeMap<u32, u64>,
) -> Result<bool, Failure> {
    if counts.contains_key(&database) {
        return Ok(false);
    }
    // The copy reports an error of `SCAN`.
    let Ok([cursor, keys]) = reply::tuple(connection.query_one(&[b"SCAN", b"0"])?) else {
        return Ok(false);
    };
    if reply::bytes(cursor)? == b"0" && reply::array(keys)?.is_empty() {
        return Ok(false);
    }
    let count = reply::number(connection.query_one(&[b"DBSIZE"])?).unwrap_or(0);
    counts.insert(database, count.max(1));
    Ok(true)
}
