//! TLS handshakes, on threads of their own: the signatures for thousands of reconnecting clients would delay heartbeats.
//!
//! A client waits for its turn only after its whole hello has arrived, and the turn ends with the signature. So idle and
//! slow clients delay nobody. The wait has no timeout, and the rest of a handshake does not wait again: under overload,
//! a signature is not wasted on a client that times out afterwards.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use rustls::server::Acceptor;
use rustls::{AlertDescription as Alert, CertificateError, Error, ServerConfig};
use tokio::io::AsyncBufReadExt;
use tokio::runtime::{Builder, Handle};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::timeout;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::AbortOnDropHandle;

use super::ReadAhead;

/// Time of a client for each of its steps: the first byte, the hello, and the rest.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);

/// Handshakes get half of the cores, up to this number: about as many as one event loop can supply.
const THREADS_MAX: usize = 4;

/// Queued signatures of a thread: enough to keep it busy during a turn of the event loop.
const TURNS_PER_THREAD: usize = 16;

/// The threads for handshakes. They end when it is dropped.
pub(super) struct Handshaker {
    threads: Vec<Handle>,
    next_thread: AtomicUsize,
    turns: Arc<Semaphore>,
    _stop: DropGuard,
}

impl Handshaker {
    pub(super) async fn start(stop: CancellationToken) -> io::Result<Self> {
        let cores = thread::available_parallelism().map_or(1, usize::from);
        let (guard, mut threads) = (stop.clone().drop_guard(), Vec::new());
        for _ in 0..(cores / 2).clamp(1, THREADS_MAX) {
            threads.push(start_thread(stop.clone()).await?);
        }
        let turns = Arc::new(Semaphore::new(threads.len() * TURNS_PER_THREAD));
        Ok(Self { threads, next_thread: AtomicUsize::new(0), turns, _stop: guard })
    }

    /// Completes a handshake. Dropping the future closes the connection.
    pub(super) async fn accept(
        &self,
        stream: ReadAhead,
        config: Arc<ServerConfig>,
    ) -> io::Result<Box<TlsStream<ReadAhead>>> {
        let mut hello =
            timeout(TIMEOUT, LazyConfigAcceptor::new(Acceptor::default(), stream)).await??;
        let turn = tokio::select! {
            biased;
            Ok([]) | Err(_) = hello.io.fill_buf() => return Err(ErrorKind::UnexpectedEof.into()),
            turn = Arc::clone(&self.turns).acquire_owned() => turn,
        };
        let number = self.next_thread.fetch_add(1, Ordering::Relaxed) % self.threads.len();
        let task = AbortOnDropHandle::new(self.threads[number].spawn(async move {
            // This call computes the key exchange and the signature.
            let rest = hello.into_stream(config);
            drop(turn);
            rest.into_fallible().await.map(Box::new)
        }));
        match timeout(TIMEOUT, task).await?? {
            Ok(stream) => Ok(stream),
            Err((error, stream)) => {
                // With TLS 1.3, a client sends commands before it gets the alert about its certificate.
                super::close_with(stream.into_inner(), &[]).await;
                Err(error)
            }
        }
    }
}

/// Sockets and timers stay with the event loop, so this runtime needs no drivers.
async fn start_thread(stop: CancellationToken) -> io::Result<Handle> {
    let (started, handle) = oneshot::channel();
    thread::Builder::new().name("hoard-tls".to_owned()).spawn(move || {
        if let Ok(runtime) = Builder::new_current_thread().build()
            && started.send(runtime.handle().clone()).is_ok()
        {
            runtime.block_on(stop.cancelled());
        }
    })?;
    handle.await.map_err(io::Error::other)
}

/// The error of a handshake, with its usual cause.
pub(super) fn explain(error: &io::Error) -> String {
    let cause = match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(Error::NoCertificatesPresented) => "--tls-client-ca requires a client certificate",
        Some(Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        )) => "no authority in --tls-client-ca has issued the client certificate",
        Some(Error::InvalidCertificate(CertificateError::InvalidPurpose)) => {
            "the key usage of the client certificate does not allow clients"
        }
        Some(Error::AlertReceived(
            Alert::UnknownCA | Alert::BadCertificate | Alert::CertificateUnknown,
        )) => "the client rejects the issuer or the names of --tls-cert",
        Some(Error::PeerIncompatible(_)) => "the client needs TLS 1.3, or TLS 1.2 with ECDHE",
        _ => return error.to_string(),
    };
    format!("{cause} ({error})")
}
