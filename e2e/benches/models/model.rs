//! A model server that takes a given time and no CPU for each call.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use decree_bench::server;
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Frame, Incoming};
use hyper::{Request, Response};
use tokio::sync::Notify;
use tokio::time::{Instant, Interval, interval_at};

const ANSWER: &str = r#"{"score":0.25}"#;

/// One token, as OpenAI's API sends it.
pub(crate) const EVENT: &str = concat!(
    r#"data: {"id":"chatcmpl-0123456789","object":"chat.completion.chunk","created":1800000000,"model":"bench","#,
    r#""choices":[{"index":0,"delta":{"content":" word"},"finish_reason":null}]}"#,
    "\n\n"
);

/// Listens on loopback until the process exits.
pub(crate) struct Model {
    pub(crate) address: SocketAddr,
    /// Notified when a client closes its connection during an answer.
    pub(crate) cut: Arc<Notify>,
}

impl Model {
    pub(crate) async fn start(delay: Duration) -> Result<Self> {
        let address = server::start(move |request| respond(request, delay)).await?;
        Ok(Self { address, cut: Arc::default() })
    }

    /// A model whose prompt is the number of milliseconds that it takes.
    pub(crate) async fn start_with_delay_in_prompt() -> Result<Self> {
        Ok(Self { address: server::start(respond_as_prompted).await?, cut: Arc::default() })
    }

    /// A model that sends `tokens` server-sent events, each after `interval`.
    pub(crate) async fn start_streaming(tokens: usize, interval: Duration) -> Result<Self> {
        let cut = Arc::<Notify>::default();
        let shared = Arc::clone(&cut);
        let respond = move |request| stream(request, tokens, interval, Arc::clone(&shared));
        Ok(Self { address: server::start_streaming(respond).await?, cut })
    }
}

async fn respond(request: Request<Incoming>, delay: Duration) -> Result<Response<Full<Bytes>>> {
    request.into_body().collect().await?;
    tokio::time::sleep(delay).await;
    Ok(Response::new(Full::from(ANSWER)))
}

async fn respond_as_prompted(request: Request<Incoming>) -> Result<Response<Full<Bytes>>> {
    let prompt = request.into_body().collect().await?.to_bytes();
    tokio::time::sleep(Duration::from_millis(str::from_utf8(&prompt)?.parse()?)).await;
    Ok(Response::new(Full::from(ANSWER)))
}

async fn stream(
    request: Request<Incoming>,
    tokens: usize,
    interval: Duration,
    cut: Arc<Notify>,
) -> Result<Response<Tokens>> {
    request.into_body().collect().await?;
    let body = Tokens { remaining: tokens, interval: interval_at(Instant::now() + interval, interval), cut };
    Ok(Response::builder().header("content-type", "text/event-stream").body(body)?)
}

/// The body of a streamed answer.
struct Tokens {
    remaining: usize,
    interval: Interval,
    cut: Arc<Notify>,
}

impl Drop for Tokens {
    fn drop(&mut self) {
        if self.remaining > 0 {
            self.cut.notify_waiters();
        }
    }
}

impl Body for Tokens {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if self.remaining == 0 {
            return Poll::Ready(None);
        }
        ready!(self.interval.poll_tick(context));
        self.remaining -= 1;
        Poll::Ready(Some(Ok(Frame::data(Bytes::from_static(EVENT.as_bytes())))))
    }
}
