//! A keep-alive connection to the application, with an idle timeout and a maximum age.

use std::future::{poll_fn, ready};
use std::io::{self, ErrorKind};
use std::net::TcpStream as StdStream;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::time::Instant;

use crate::app::loopback::{self, Origin};
use crate::util::observed_stream::{Observed, Observer};

/// Idle timeout. A server may close an idle connection just as a request is sent, leaving the delivery in
/// doubt.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum age of a connection, so that an application that serves one at a time also gets to other clients.
const MAX_AGE: Duration = Duration::from_millis(500);
/// How long the result of an open-socket check is reused. Each check costs two system calls.
const OPEN_CHECK_TTL: Duration = Duration::from_micros(100);

/// Maximum number of response headers. A response with more is unreadable and leaves the delivery in doubt.
/// Kept low because hyper allocates this many slots for each response.
const MAX_HEADERS: usize = 256;

/// An HTTP/1.1 connection that carries one request at a time.
#[derive(Debug)]
pub(super) struct Connection {
    sender: SendRequest<Full<Bytes>>,
    /// Performs the I/O while the connection is open. Polled inline, because waking a separate task would
    /// cost more per request than the I/O itself.
    driver: Option<Driver>,
    /// A clone of the socket, used to detect that the peer has closed it.
    probe: StdStream,
    written: Arc<AtomicBool>,
    opened: Instant,
    last_used: Instant,
    /// Nothing has been sent since the socket was last seen open.
    found_open: bool,
    responded: bool,
    pub(super) origin: Origin,
}

/// Boxed, because a connection moves into and out of the future of each delivery.
type Driver = Box<http1::Connection<TokioIo<Observed<TcpStream, Written>>, Full<Bytes>>>;

/// Set when the first byte is written. Distinguishes "not connected" from "in doubt".
#[derive(Debug)]
struct Written(Arc<AtomicBool>);

impl Observer for Written {
    /// hyper doubles a connection's buffer whenever a read fills it, up to 400 KiB. Its own setting for that would also
    /// limit the response's headers.
    const MAX_READ: usize = (32 << 10) - 1;

    fn on_write(&self, written: &Poll<io::Result<usize>>) {
        if let Poll::Ready(Ok(1..)) = written {
            self.0.store(true, Ordering::SeqCst);
        }
    }
}

/// How a request failed.
#[derive(Debug)]
pub(super) enum Failure {
    /// No byte of the request was written.
    Unsent(String),
    /// At least one byte was written.
    Sent(String),
}

impl Connection {
    /// Connects to a port on localhost. Fails with [`ErrorKind::TimedOut`] if the server is too busy to
    /// accept.
    pub(super) async fn open(port: u16, origin: Origin) -> io::Result<Self> {
        let stream = loopback::connect(port, origin).await?;
        let written = Arc::new(AtomicBool::new(false));
        let stream = stream.into_std()?;
        let probe = stream.try_clone()?;
        let stream = TcpStream::from_std(stream)?;
        let io = TokioIo::new(Observed::new(stream, Written(Arc::clone(&written))));
        let (sender, driver) =
            http1::Builder::new().max_headers(MAX_HEADERS).handshake(io).await.map_err(io::Error::other)?;
        let now = Instant::now();
        Ok(Self {
            sender,
            driver: Some(Box::new(driver)),
            probe,
            written,
            opened: now,
            last_used: now,
            found_open: true,
            responded: false,
            origin,
        })
    }

    /// Replaces this connection with one from `origin`. Returns `None` unless this one is still open afterward, which shows
    /// that both lead to the same instance of the application.
    pub(super) async fn reopen(mut self, port: u16, origin: Origin) -> Option<Self> {
        let other = Self::open(port, origin).await.ok()?;
        self.found_open = false;
        self.usable().await.then_some(other)
    }

    /// Whether the connection is still open and within its idle timeout.
    pub(super) async fn usable(&mut self) -> bool {
        let idle_time = self.last_used.elapsed();
        if self.found_open && idle_time < OPEN_CHECK_TTL {
            return true;
        }
        // Poll the driver to pick up a close that came with or after the last response.
        self.drive(ready(())).await;
        let closed = match self.probe.peek(&mut [0]) {
            Err(error) => error.kind() != ErrorKind::WouldBlock,
            Ok(_) => true, // EOF or unsolicited data
        };
        let usable = !closed && !self.sender.is_closed() && idle_time < IDLE_TIMEOUT;
        self.last_used = Instant::now();
        self.found_open = usable;
        usable
    }

    /// Whether the connection has reached its maximum age.
    pub(super) fn is_expired(&self) -> bool {
        self.opened.elapsed() >= MAX_AGE
    }

    /// Whether the connection has carried a complete response.
    pub(super) fn has_responded(&self) -> bool {
        self.responded
    }

    /// Time since the connection was last used or prepared for use.
    pub(super) fn idle_time(&self) -> Duration {
        self.last_used.elapsed()
    }

    /// Sends a request and waits for the response head, with no timeout.
    pub(super) async fn send(
        &mut self,
        request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, Failure> {
        let Self { sender, driver, written, .. } = self;
        written.store(false, Ordering::SeqCst);
        // Driver errors also surface here.
        drive(driver, sender.ready()).await.map_err(|e| Failure::Unsent(describe(&e)))?;
        let response = sender.send_request(request);
        drive(driver, response).await.map_err(|error| {
            if written.load(Ordering::SeqCst) {
                Failure::Sent(describe(&error))
            } else {
                Failure::Unsent(describe(&error))
            }
        })
    }

    /// Awaits `future` while driving the connection's I/O.
    pub(super) async fn drive<F: Future>(&mut self, future: F) -> F::Output {
        drive(&mut self.driver, future).await
    }

    /// Marks the connection idle after a response has been read completely.
    pub(super) fn mark_idle(&mut self) {
        self.last_used = Instant::now();
        self.found_open = false;
        self.responded = true;
    }
}

async fn drive<F: Future>(driver: &mut Option<Driver>, future: F) -> F::Output {
    let mut future = pin!(future);
    poll_fn(|context| {
        if driver.as_mut().is_some_and(|driver| Pin::new(driver).poll(context).is_ready()) {
            *driver = None; // closed
        }
        future.as_mut().poll(context)
    })
    .await
}

pub(super) fn describe(error: &(dyn std::error::Error + 'static)) -> String {
    std::iter::successors(Some(error), |e| e.source()).map(ToString::to_string).collect::<Vec<_>>().join(": ")
}
