//! The pid file and the notifications for systemd, which the service definitions of Redis expect.

use std::ffi::OsStr;
use std::fs::{File, TryLockError};
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::{Path, PathBuf};
use std::{env, fs, io, process};

use tracing::warn;

/// A file with the id of this process. It is deleted on drop.
pub(super) struct PidFile {
    path: PathBuf,
    /// Keeps out another node with the same redis.conf. Otherwise a supervisor would stop the wrong one.
    _locked: File,
}

impl PidFile {
    /// A failure is only logged, as in Redis: its default file names a folder that only root can write to.
    pub(super) fn create(path: &Path) -> Option<Self> {
        Self::write(path)
            .inspect_err(|error| warn!(path = %path.display(), %error, "pidfile not written"))
            .ok()
    }

    fn write(path: &Path) -> io::Result<Self> {
        let file = File::options().append(true).create(true).open(path)?;
        if matches!(file.try_lock(), Err(TryLockError::WouldBlock)) {
            return Err(io::Error::other("another node uses it"));
        }
        fs::write(path, format!("{}\n", process::id()))?;
        Ok(Self { path: path.to_owned(), _locked: file })
    }
}

impl Drop for PidFile {
    fn drop(&mut self) {
        if read_pid(&self.path) == Some(process::id()) {
            let _stays = fs::remove_file(&self.path);
        }
    }
}

pub(super) fn read_pid(path: &Path) -> Option<u32> {
    fs::read_to_string(path).ok()?.trim().parse().ok()
}

/// The socket of `sd_notify(3)`, if the unit waits for messages.
pub(super) struct Systemd(Option<SocketAddr>);

impl Systemd {
    pub(super) fn from_environment() -> Self {
        Self(env::var_os("NOTIFY_SOCKET").and_then(|name| address(&name).ok()))
    }

    pub(super) fn notify(&self, state: &str) {
        let Some(addr) = &self.0 else { return };
        let sent = UnixDatagram::unbound().and_then(|socket| {
            socket.set_nonblocking(true)?;
            socket.send_to_addr(state.as_bytes(), addr)
        });
        if let Err(error) = sent {
            warn!(%error, state, "systemd not notified");
        }
    }
}

fn address(name: &OsStr) -> io::Result<SocketAddr> {
    #[cfg(target_os = "linux")]
    if let Some(name) = name.as_encoded_bytes().strip_prefix(b"@") {
        use std::os::linux::net::SocketAddrExt as _;
        return SocketAddr::from_abstract_name(name);
    }
    SocketAddr::from_pathname(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pid_file_of_a_running_node_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("hoard.pid");
        let _first = PidFile::create(&path).unwrap();
        assert!(PidFile::create(&path).is_none());
        assert_eq!(read_pid(&path), Some(process::id()));
    }
}
