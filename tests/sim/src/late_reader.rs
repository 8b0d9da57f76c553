//! Clients that read only after the node has received their whole pipeline, as a client with a blocking socket does.
//!
//! A simulated connection holds megabytes, which are too expensive to fill. So such a client closes a window at the node's end.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use scatterhoard_cluster::{BoxStream, Stream};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use turmoil::net::TcpStream;

/// A pipeline is sent in pieces, with pauses in which the node usually replies.
const PIECES_COUNT: usize = 3;
const PAUSE: Duration = Duration::from_millis(40);

thread_local! {
    /// By the address of the client.
    static WINDOWS: RefCell<BTreeMap<SocketAddr, Window>> = const { RefCell::new(BTreeMap::new()) };
}

struct Window {
    /// Bytes that the node can still write.
    free_bytes: usize,
    /// Bytes of the pipeline that the node has not read.
    unread_bytes: usize,
    writer: Option<Waker>,
    has_read_while_full: bool,
}

fn with_window<T>(client: SocketAddr, change: impl FnOnce(&mut Window) -> T) -> Option<T> {
    WINDOWS.with_borrow_mut(|windows| windows.get_mut(&client).map(change))
}

/// Removes the window of a client on drop.
struct WindowGuard(SocketAddr);

impl Drop for WindowGuard {
    fn drop(&mut self) {
        let window = WINDOWS.with_borrow_mut(|windows| windows.remove(&self.0));
        window.and_then(|it| it.writer).into_iter().for_each(Waker::wake);
    }
}

/// Sends a pipeline, and waits until the node has read it. The node can write only `free_bytes` meanwhile. Returns true if it
/// has read requests while replies waited.
pub(super) async fn send(
    stream: &mut TcpStream,
    pipeline: &[u8],
    free_bytes: usize,
) -> io::Result<bool> {
    let client = stream.local_addr()?;
    let window = Window {
        free_bytes,
        unread_bytes: pipeline.len(),
        writer: None,
        has_read_while_full: false,
    };
    WINDOWS.with_borrow_mut(|windows| windows.insert(client, window));
    let _guard = WindowGuard(client);
    let mut pieces = pipeline.chunks(pipeline.len().div_ceil(PIECES_COUNT));
    while with_window(client, |it| it.unread_bytes > 0) == Some(true) {
        stream.write_all(pieces.next().unwrap_or_default()).await?;
        tokio::time::sleep(PAUSE).await;
    }
    Ok(with_window(client, |it| it.has_read_while_full) == Some(true))
}

/// Returns the node's end of a connection, which obeys the window of its client.
pub(super) fn accepted(stream: impl Stream + 'static, client: SocketAddr) -> BoxStream {
    Box::new(NodeEnd { stream, client })
}

struct NodeEnd<S> {
    stream: S,
    client: SocketAddr,
}

impl<S: Stream> AsyncRead for NodeEnd<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
        with_window(self.client, |window| {
            window.unread_bytes =
                window.unread_bytes.saturating_sub(buffer.filled().len() - before);
            window.has_read_while_full |= window.writer.is_some();
        });
        Poll::Ready(Ok(()))
    }
}

impl<S: Stream> AsyncWrite for NodeEnd<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let free_bytes = with_window(self.client, |it| it.free_bytes).unwrap_or(usize::MAX);
        if free_bytes == 0 {
            with_window(self.client, |it| it.writer = Some(cx.waker().clone()));
            return Poll::Pending;
        }
        let bytes = &bytes[..bytes.len().min(free_bytes)];
        let count = ready!(Pin::new(&mut self.stream).poll_write(cx, bytes))?;
        with_window(self.client, |it| it.free_bytes -= count);
        Poll::Ready(Ok(count))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
