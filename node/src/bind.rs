//! Binding of ports that may be in use for a short time, or while the process has too many open files.
//!
//! The process that used the port before may be about to exit. Also, the system assigns ports to outgoing
//! connections, on Linux from 32,768 on, and peer ports can be in that range.

use std::future::Future;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use scatterhoard_cluster::Network;
use tokio::time::{Instant, sleep};
use tracing::info;

use crate::start_error::StartError;

/// Maximum time to wait for a port that is in use.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum time to wait for a free file descriptor: connections of clients and peers use them, and end again.
const DESCRIPTOR_TIMEOUT: Duration = Duration::from_secs(30);

/// Error codes of a process, and of a system, with too many open files: `EMFILE` and `ENFILE` on Linux and macOS.
const TOO_MANY_FILES: [i32; 2] = [24, 23];

/// Error codes of a system without IPv6: `EPROTONOSUPPORT` and `EAFNOSUPPORT`.
const NO_SUCH_FAMILY: [i32; 2] = if cfg!(target_os = "linux") { [93, 97] } else { [43, 47] };

/// Pause between two attempts.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Pause after a failed accept: the process may have run out of file descriptors until clients disconnect.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Binds `addr` with `bind`, and retries while the port is in use.
pub(crate) async fn bind<T, F>(
    addr: SocketAddr,
    mut bind: impl FnMut() -> F,
) -> Result<T, StartError>
where
    F: Future<Output = io::Result<T>>,
{
    let began = Instant::now();
    let mut is_first = true;
    loop {
        match bind().await {
            Ok(bound) => return Ok(bound),
            Err(error) if began.elapsed() < retry_timeout(&error) => {
                if std::mem::take(&mut is_first) {
                    info!(%addr, %error, timeout = ?retry_timeout(&error), "cannot listen yet, retrying");
                }
                sleep(RETRY_PAUSE).await;
            }
            Err(error) => return Err(StartError::Bind { addr, error }),
        }
    }
}

/// Returns true if the error means that this machine lacks the address.
pub(crate) fn is_absent(error: &io::Error) -> bool {
    error.kind() == ErrorKind::AddrNotAvailable
        || error.raw_os_error().is_some_and(|code| NO_SUCH_FAMILY.contains(&code))
}

/// Returns true if this machine is known to have the address.
pub(crate) async fn is_local(net: &dyn Network, ip: IpAddr) -> bool {
    net.bind_udp(SocketAddr::new(ip, 0)).await.is_ok()
}

/// Returns true if this machine is known to lack the address. Without a free file descriptor, neither is known.
pub(crate) async fn lacks(net: &dyn Network, ip: IpAddr) -> bool {
    net.bind_udp(SocketAddr::new(ip, 0)).await.is_err_and(|error| is_absent(&error))
}

/// Time for which an error may end by itself.
fn retry_timeout(error: &io::Error) -> Duration {
    match error.raw_os_error() {
        Some(code) if TOO_MANY_FILES.contains(&code) => DESCRIPTOR_TIMEOUT,
        _ if error.kind() == ErrorKind::AddrInUse => TIMEOUT,
        _ => Duration::ZERO,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_port_in_use_is_retried_and_then_reported() {
        let addr: SocketAddr = "127.0.0.1:34001".parse().unwrap();
        let attempt = async |free_after: Duration| {
            let began = Instant::now();
            let in_use = || io::Error::from(ErrorKind::AddrInUse);
            let bound = bind(addr, || {
                std::future::ready(if began.elapsed() < free_after {
                    Err(in_use())
                } else {
                    Ok(())
                })
            });
            bound.await.map_err(|error| error.to_string())
        };
        assert_eq!(attempt(Duration::from_secs(3)).await, Ok(()));
        let error = attempt(Duration::from_secs(60)).await.unwrap_err();
        assert!(error.contains("127.0.0.1:34001"), "{error}");
        let full = |free_after: Duration| {
            let began = Instant::now();
            bind(addr, move || {
                let is_full = began.elapsed() < free_after;
                std::future::ready(if is_full {
                    Err(io::Error::from_raw_os_error(24))
                } else {
                    Ok(())
                })
            })
        };
        assert!(full(Duration::from_secs(20)).await.is_ok(), "descriptors become free");
        assert!(full(Duration::from_secs(60)).await.is_err());
        let forbidden =
            bind(addr, || async { Err::<(), _>(io::Error::from(ErrorKind::PermissionDenied)) });
        let began = Instant::now();
        assert!(forbidden.await.is_err() && began.elapsed() == Duration::ZERO);
    }
}
