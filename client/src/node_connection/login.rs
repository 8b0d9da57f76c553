//! Reasons for a failed login.
//!
//! `redis-rs` logs in with a pipeline. If a server sends one error and closes the connection, as it does when it requires
//! TLS, `redis-rs` reports only the closed connection. So the first read is observed here.

use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use redis::RedisError;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::{Config, Stream};

/// Maximum length of a server's error in a message.
const TEXT_BYTES_MAX: usize = 1024;

/// Reason why a connection was not opened.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum OpenError {
    /// The credentials are missing or wrong, the database cannot be selected, or the node is starting and does not know the users yet.
    #[error("{code} {text}")]
    Refused { code: String, text: String },
    #[error("{0}")]
    Other(String),
}

impl OpenError {
    pub(super) fn timed_out(config: &Config) -> Self {
        let hint = if config.has_tls() {
            "; is the server down, or is it a port without TLS?"
        } else {
            ""
        };
        Self::Other(format!("connection timed out{hint}"))
    }
}

/// The error in the first read of a connection, if it had one.
#[derive(Clone, Default)]
pub(super) struct FirstError(Arc<OnceLock<String>>);

impl FirstError {
    pub(super) fn observe(&self, stream: Box<dyn Stream>) -> impl Stream + use<> {
        Observed { stream, first_error: Some(self.clone()) }
    }

    pub(super) fn explain(&self, error: &RedisError, config: &Config) -> OpenError {
        let credentials = |code: &str, text: &str| OpenError::Refused {
            code: code.to_owned(),
            text: text.to_owned(),
        };
        match (error.code(), self.0.get()) {
            (Some(code @ "NOAUTH"), _) => credentials(code, "the server requires a password"),
            (Some(code @ "WRONGPASS"), _) => credentials(code, error.detail().unwrap_or_default()),
            // The server's error repeats the arguments of `HELLO`, with the password.
            _ if error.kind() == redis::ErrorKind::RESP3NotSupported => {
                OpenError::Other(error.to_string())
            }
            (_, Some(first)) => OpenError::Other(first.clone()),
            (_, None) if config.has_tls() => OpenError::Other(format!(
                "{error}; does the server require another client certificate?"
            )),
            (_, None) => {
                OpenError::Other(format!("{error}; if the port requires TLS, use rediss://"))
            }
        }
    }
}

struct Observed {
    stream: Box<dyn Stream>,
    /// `None` after the first read.
    first_error: Option<FirstError>,
}

impl AsyncRead for Observed {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let result = ready!(Pin::new(&mut self.stream).poll_read(context, buffer));
        if let Some(first_error) = self.first_error.take()
            && let Some(text) = error_text(&result, buffer.filled())
        {
            first_error.0.get_or_init(|| text);
        }
        Poll::Ready(result)
    }
}

/// The text of an error reply, or of an error of TLS.
fn error_text(result: &io::Result<()>, received: &[u8]) -> Option<String> {
    if let Err(error) = result {
        return (error.kind() == ErrorKind::InvalidData).then(|| error.to_string());
    }
    let reply = received[..received.len().min(TEXT_BYTES_MAX)].strip_prefix(b"-")?;
    String::from_utf8_lossy(reply).lines().next().map(str::to_owned)
}

impl AsyncWrite for Observed {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, data)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
