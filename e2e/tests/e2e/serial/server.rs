//! An HTTP server that runs each request on a thread, so that slow ones overlap.

use std::net::TcpListener;
use std::sync::Arc;

use anyhow::Result;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::runtime::{Builder, Runtime};

pub(super) trait Handler: Send + Sync + 'static {
    /// Returns the response's status and body.
    fn handle(&self, head: &Parts, body: &str) -> Result<(u16, String)>;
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

async fn respond(handler: Arc<impl Handler>, request: Request<Incoming>) -> Result<Response<Full<Bytes>>> {
    let (head, body) = request.into_parts();
    let body = String::from_utf8(body.collect().await?.to_bytes().to_vec())?;
    let handled = tokio::task::spawn_blocking(move || handler.handle(&head, &body)).await?;
    let (status, body) = handled.unwrap_or_else(|error| (500, format!("{error:#}")));
    Ok(Response::builder().status(status).body(Full::from(body))?)
}
