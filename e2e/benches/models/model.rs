//! A model server that takes a fixed time and no CPU for each call.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpListener;

/// Listens on loopback until the process exits.
pub(crate) struct Model {
    pub(crate) address: SocketAddr,
    pub(crate) delay: Duration,
}

impl Model {
    pub(crate) async fn start(delay: Duration) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let _ = stream.set_nodelay(true);
                let service = service_fn(move |request| respond(request, delay));
                tokio::spawn(
                    hyper::server::conn::http1::Builder::new()
                        .serve_connection(TokioIo::new(stream), service),
                );
            }
        });
        Ok(Self { address, delay })
    }

    /// Its entry in the sidecar configuration's `upstreams`, with the name `model`.
    pub(crate) fn upstream(&self) -> Value {
        json!({"name": "model", "url": format!("http://{}", self.address), "timeoutMs": 10_000})
    }
}

async fn respond(request: Request<Incoming>, delay: Duration) -> hyper::Result<Response<Full<Bytes>>> {
    request.into_body().collect().await?;
    tokio::time::sleep(delay).await;
    Ok(Response::new(Full::from(r#"{"score":0.25}"#)))
}
