//! Detects that the files of a connection are no longer those at the path of its database.
//!
//! With a write-ahead log (WAL), SQLite keeps committing to deleted files.
//! The files are never opened here, because closing them would release the locks of this process.

#![expect(unsafe_code, reason = "neither SQL nor sqlx identifies the open files")]

use std::ffi::{CStr, c_int};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use libsqlite3_sys::{
    SQLITE_FCNTL_HAS_MOVED, sqlite3_db_filename, sqlite3_file_control, sqlite3_get_clientdata,
    sqlite3_set_clientdata,
};
use sqlx::sqlite::LockedSqliteHandle;
use sqlx::{Executor as _, Row as _, SqliteConnection};

/// The name under which a connection stores the inode of its WAL. SQLite deletes a WAL only with its last connection.
const WAL_INODE: &CStr = c"scatterhoard_wal_inode";

struct OpenFiles {
    /// Without symbolic links. Empty for a database in memory.
    path: String,
    has_moved: bool,
    wal_inode: Option<usize>,
}

/// `configured`: the name with which connections are opened. It can be a link, or a URI.
pub(super) async fn are_replaced(
    connection: &mut SqliteConnection,
    configured: &Path,
) -> Result<bool, sqlx::Error> {
    let open = open_files(&mut connection.lock_handle().await?);
    if open.path.is_empty() {
        return Ok(false);
    }
    if open.has_moved || inode(configured).zip(inode(&open.path)).is_some_and(|(a, b)| a != b) {
        return Ok(true);
    }
    let wal = open.path + "-wal";
    if open.wal_inode.is_some() && open.wal_inode == inode(&wal) {
        return Ok(false);
    }
    // The first statement opens the WAL, if the database has that mode.
    let rows = connection.fetch_all("PRAGMA schema_version; PRAGMA journal_mode").await?;
    let has_wal = rows.last().is_some_and(|row| matches!(row.try_get(0), Ok("wal")));
    match (has_wal, open.wal_inode) {
        (true, Some(_)) => return Ok(true),
        (true, None) => set_wal_inode(&mut connection.lock_handle().await?, inode(&wal)),
        (false, Some(_)) => set_wal_inode(&mut connection.lock_handle().await?, None),
        (false, None) => {}
    }
    Ok(false)
}

fn inode(path: impl AsRef<Path>) -> Option<usize> {
    std::fs::metadata(path).ok().map(|it| it.ino() as usize)
}

fn open_files(handle: &mut LockedSqliteHandle<'_>) -> OpenFiles {
    let connection = handle.as_raw_handle().as_ptr();
    let main = c"main".as_ptr();
    let mut has_moved: c_int = 0;
    // SAFETY: the connection is open, and no other thread uses it while `handle` exists. The file control writes at most one
    // integer. The path is null, or a C string that lives as long as the connection.
    unsafe {
        sqlite3_file_control(connection, main, SQLITE_FCNTL_HAS_MOVED, (&raw mut has_moved).cast());
        let path = sqlite3_db_filename(connection, main);
        let path = if path.is_null() { c"" } else { CStr::from_ptr(path) };
        let wal_inode = sqlite3_get_clientdata(connection, WAL_INODE.as_ptr()).addr();
        OpenFiles {
            path: path.to_string_lossy().into_owned(),
            has_moved: has_moved != 0,
            wal_inode: (wal_inode != 0).then_some(wal_inode),
        }
    }
}

fn set_wal_inode(handle: &mut LockedSqliteHandle<'_>, inode: Option<usize>) {
    let data = std::ptr::without_provenance_mut(inode.unwrap_or(0));
    // SAFETY: as above. Without a destructor, SQLite only stores the pointer.
    unsafe {
        sqlite3_set_clientdata(handle.as_raw_handle().as_ptr(), WAL_INODE.as_ptr(), data, None)
    };
}
