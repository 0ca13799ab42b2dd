//! An HTTP server that runs each request on a thread, so that slow ones overlap.

use std::convert::Infallible;
use std::net::TcpListener;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use anyhow::{Result, bail};
use bytes::Bytes;
use http_body_util::{BodyExt, Either, Full};
use hyper::body::{Body, Frame, Incoming};
use hyper::header::{ACCEPT, CONTENT_TYPE};
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::mpsc;

pub(super) const EVENT_STREAM: &str = "text/event-stream";
const BUFFERED_EVENTS: usize = 64;

type ResponseBody = Either<Full<Bytes>, Events>;

/// The body of an event stream.
struct Events {
    first: Option<Bytes>,
    rest: mpsc::Receiver<Bytes>,
}

impl Body for Events {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let event = match self.first.take() {
            Some(first) => Some(first),
            None => ready!(self.rest.poll_recv(context)),
        };
        Poll::Ready(event.map(|event| Ok(Frame::data(event))))
    }
}

pub(super) trait Handler: Send + Sync + 'static {
    /// Returns the response's status and body.
    fn handle(&self, head: &Parts, body: &str) -> Result<(u16, String)>;

    /// Serves a request that accepts only [`EVENT_STREAM`], by passing each event's data to `send`. The status is 200, or
    /// 503 if there is no event.
    fn stream(&self, _head: &Parts, _body: &str, _send: &dyn Fn(&str)) -> Result<()> {
        bail!("this server does not stream")
    }
}

/// Serves until the returned runtime is dropped.
pub(super) fn start(listener: TcpListener, handler: Arc<impl Handler>) -> Result<Runtime> {
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    listener.set_nonblocking(true)?;
    let listener = runtime.block_on(async { tokio::net::TcpListener::from_std(listener) })?;
    runtime.spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let handler = Arc::clone(&handler);
            let service = service_fn(move |request| respond(Arc::clone(&handler), request));
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
        }
    });
    Ok(runtime)
}

async fn respond(handler: Arc<impl Handler>, request: Request<Incoming>) -> Result<Response<ResponseBody>> {
    let (head, body) = request.into_parts();
    let body = String::from_utf8(body.collect().await?.to_bytes().to_vec())?;
    if head.headers.get(ACCEPT).is_some_and(|accepted| accepted == EVENT_STREAM) {
        return stream(handler, head, body).await;
    }
    let handled = tokio::task::spawn_blocking(move || handler.handle(&head, &body)).await?;
    let (status, body) = handled.unwrap_or_else(|error| (500, format!("{error:#}")));
    Ok(Response::builder().status(status).body(Either::Left(Full::from(body)))?)
}

async fn stream(handler: Arc<impl Handler>, head: Parts, body: String) -> Result<Response<ResponseBody>> {
    let (sender, mut rest) = mpsc::channel(BUFFERED_EVENTS);
    tokio::task::spawn_blocking(move || {
        // The handler continues if its client has left.
        let send = |data: &str| drop(sender.blocking_send(Bytes::from(format!("data: {data}\n\n"))));
        if let Err(error) = handler.stream(&head, &body, &send) {
            eprintln!("a stream failed: {error:#}");
        }
    });
    let Some(first) = rest.recv().await else {
        return Ok(Response::builder().status(503).body(Either::Left(Full::default()))?);
    };
    let events = Events { first: Some(first), rest };
    Ok(Response::builder().header(CONTENT_TYPE, EVENT_STREAM).body(Either::Right(events))?)
}
