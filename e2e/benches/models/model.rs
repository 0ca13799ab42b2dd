//! A model server that takes a fixed time and no CPU for each call.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use decree_bench::server;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::{Request, Response};
use serde_json::{Value, json};

/// Listens on loopback until the process exits.
pub(crate) struct Model {
    pub(crate) address: SocketAddr,
}

impl Model {
    pub(crate) async fn start(delay: Duration) -> Result<Self> {
        let address = server::start(move |request| respond(request, delay)).await?;
        Ok(Self { address })
    }

    /// Its entry in the sidecar configuration's `upstreams`, with the name `model`.
    pub(crate) fn upstream(&self) -> Value {
        json!({"name": "model", "url": format!("http://{}", self.address), "timeoutMs": 10_000})
    }
}

async fn respond(request: Request<Incoming>, delay: Duration) -> Result<Response<Full<Bytes>>> {
    request.into_body().collect().await?;
    tokio::time::sleep(delay).await;
    Ok(Response::new(Full::from(r#"{"score":0.25}"#)))
}
