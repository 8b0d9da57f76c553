//! A buffered stream that holds memory only while it has unread bytes, so that idle connections need none.

use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use scatterhoard_cluster::BoxStream;
use tokio::io::{AsyncBufRead, AsyncRead, AsyncWrite, ReadBuf};

/// rustls alone would make a system call for each 4 KiB. The reads of a plain session bypass a buffer of this size.
const READ_BYTES: usize = 16 << 10;

pub(super) struct ReadAhead {
    stream: BoxStream,
    received: Vec<u8>,
    consumed_bytes: usize,
}

impl ReadAhead {
    pub(super) fn new(stream: BoxStream) -> Self {
        Self { stream, received: Vec::new(), consumed_bytes: 0 }
    }

    pub(super) fn into_inner(self) -> BoxStream {
        self.stream
    }
}

impl AsyncBufRead for ReadAhead {
    fn poll_fill_buf(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<&[u8]>> {
        let this = self.get_mut();
        if this.received.is_empty() {
            ready!(poll_append(cx, &mut this.stream, &mut this.received))?;
        }
        Poll::Ready(Ok(&this.received[this.consumed_bytes..]))
    }

    fn consume(mut self: Pin<&mut Self>, bytes: usize) {
        self.consumed_bytes += bytes;
        if self.consumed_bytes >= self.received.len() {
            self.received = Vec::new();
            self.consumed_bytes = 0;
        }
    }
}

impl AsyncRead for ReadAhead {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.received.is_empty() && buffer.remaining() >= READ_BYTES {
            return Pin::new(&mut self.stream).poll_read(cx, buffer);
        }
        let unread = ready!(self.as_mut().poll_fill_buf(cx))?;
        let count = unread.len().min(buffer.remaining());
        buffer.put_slice(&unread[..count]);
        self.consume(count);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ReadAhead {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// Reads once, and grows the buffer only by the bytes that have arrived. Not inlined, because of its large stack frame.
#[inline(never)]
pub(crate) fn poll_append(
    cx: &mut Context<'_>,
    stream: &mut BoxStream,
    buffer: &mut Vec<u8>,
) -> Poll<io::Result<usize>> {
    let mut memory = [MaybeUninit::uninit(); READ_BYTES];
    let mut piece = ReadBuf::uninit(&mut memory);
    ready!(Pin::new(stream).poll_read(cx, &mut piece))?;
    buffer.extend_from_slice(piece.filled());
    Poll::Ready(Ok(piece.filled().len()))
}
