//! Limits a listener's connections. At the limit, a new connection evicts the one that has been idle longest.
//!
//! ```text
//!  accept ─▶ limiter ─▶ tracked connection ─▶ TLS ─▶ HTTP
//!               └─ at the limit: close the connection with the oldest read
//! ```

use std::collections::HashMap;
use std::future::{Ready, ready};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use axum_server::Server;
use axum_server::accept::Accept;
use futures::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

/// Maximum size of a request head. hyper responds to larger ones with 431.
const HEAD_BYTES: u32 = 32 << 10;
/// Timeout for reading a request head, and so for idle HTTP/1 connections. Longer than a scrape interval.
const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(75);
/// HTTP/2 flow-control window: the unread bytes that one connection may buffer.
const WINDOW: u32 = 256 << 10;
/// Maximum concurrent requests per HTTP/2 connection.
const STREAMS: u32 = 64;
/// Interval between HTTP/2 keep-alive pings. A client that does not respond is disconnected.
const PING_INTERVAL: Duration = Duration::from_secs(30);

/// The connection limiter for one listener. Clones share state.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionLimiter {
    limit: usize,
    connections: Arc<Mutex<Connections>>,
}

#[derive(Debug, Default)]
struct Connections {
    next: u64,
    open: HashMap<u64, Arc<Activity>>,
}

/// A connection's last read time and eviction flag.
#[derive(Debug)]
struct Activity {
    last_read: Mutex<Instant>,
    evicted: AtomicBool,
    reader: AtomicWaker,
}

impl ConnectionLimiter {
    /// Creates a limiter that allows `limit` connections.
    pub(crate) fn of(limit: usize) -> Self {
        Self { limit, connections: Arc::default() }
    }

    /// Tracks `io` until the returned stream is dropped. At the limit, evicts the longest-idle connection.
    pub(crate) fn admit<I>(&self, io: I) -> TrackedConnection<I> {
        let activity = Arc::new(Activity {
            last_read: Mutex::new(Instant::now()),
            evicted: AtomicBool::new(false),
            reader: AtomicWaker::new(),
        });
        let mut connections = self.connections.lock();
        while connections.open.len() >= self.limit {
            let idlest = connections
                .open
                .iter()
                .min_by_key(|(_, activity)| *activity.last_read.lock())
                .map(|(id, _)| *id);
            let Some(activity) = idlest.and_then(|id| connections.open.remove(&id)) else { break };
            activity.evict();
        }
        let id = connections.next;
        connections.next += 1;
        connections.open.insert(id, Arc::clone(&activity));
        TrackedConnection { io, id, activity, limiter: self.clone() }
    }
}

impl Activity {
    fn evict(&self) {
        self.evicted.store(true, Ordering::SeqCst);
        self.reader.wake();
    }

    fn check(&self) -> io::Result<()> {
        if self.evicted.load(Ordering::SeqCst) {
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, "evicted at the connection limit"));
        }
        Ok(())
    }
}

impl<S> Accept<tokio::net::TcpStream, S> for ConnectionLimiter {
    type Stream = TrackedConnection<tokio::net::TcpStream>;
    type Service = S;
    type Future = Ready<io::Result<(Self::Stream, S)>>;

    fn accept(&self, stream: tokio::net::TcpStream, service: S) -> Self::Future {
        ready(stream.set_nodelay(true).map(|()| (self.admit(stream), service)))
    }
}

/// A tracked connection. Reads and writes fail once it is evicted.
#[derive(Debug)]
pub(crate) struct TrackedConnection<I> {
    io: I,
    id: u64,
    activity: Arc<Activity>,
    limiter: ConnectionLimiter,
}

impl<I> Drop for TrackedConnection<I> {
    fn drop(&mut self) {
        self.limiter.connections.lock().open.remove(&self.id);
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for TrackedConnection<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.activity.reader.register(cx.waker());
        self.activity.check()?;
        let read = Pin::new(&mut self.io).poll_read(cx, buf);
        if read.is_ready() {
            *self.activity.last_read.lock() = Instant::now();
        }
        read
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for TrackedConnection<I> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.activity.check()?;
        Pin::new(&mut self.io).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.activity.check()?;
        Pin::new(&mut self.io).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.activity.check()?;
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

/// Applies the HTTP limits shared by the webhook and health listeners.
pub(crate) fn apply_http_limits<A: axum_server::Address, B>(mut server: Server<A, B>) -> Server<A, B> {
    let builder = server.http_builder();
    builder
        .http1()
        .header_read_timeout(HEADER_READ_TIMEOUT)
        // This builder has no exact limit, and the last read can fill a buffer of twice this size.
        .max_buf_size(HEAD_BYTES as usize / 2)
        .half_close(false);
    builder
        .http2()
        .max_concurrent_streams(STREAMS)
        .max_header_list_size(HEAD_BYTES)
        .initial_connection_window_size(WINDOW)
        .initial_stream_window_size(WINDOW)
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_INTERVAL / 2);
    server
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_new_connection_at_the_limit_evicts_the_longest_idle_one() {
        let limiter = ConnectionLimiter::of(2);
        let (mut first_client, first) = duplex(64);
        let (_second_client, second) = duplex(64);
        let mut first = limiter.admit(first);
        tokio::time::advance(Duration::from_secs(1)).await;
        let mut second = limiter.admit(second);
        tokio::time::advance(Duration::from_secs(1)).await;
        first_client.write_all(b"x").await.unwrap();
        first.read_u8().await.unwrap();
        let pending_read = tokio::spawn(async move { second.read_u8().await });
        tokio::task::yield_now().await;

        let third = limiter.admit(duplex(64).1);
        let error = pending_read.await.unwrap().unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionAborted, "a pending read fails too");
        first_client.write_all(b"y").await.unwrap();
        assert_eq!(first.read_u8().await.unwrap(), b'y');
        drop(third);
        assert_eq!(limiter.connections.lock().open.len(), 1, "a dropped connection frees its slot");
    }
}
