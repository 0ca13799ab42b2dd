//! A Raft group whose applications call a model through their sidecars.

use std::cell::Cell;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use anyhow::{Context, Result};
use bytes::Bytes;
use decree_bench::http::HttpConnection;
use decree_bench::rounds::MEMBERS;
use decree_bench::sidecars::Group;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::HeaderValue;
use hyper::{Request, Response};
use serde_json::{Value, json};

use crate::model::Model;

/// The most conversations that run at once.
pub(crate) const CONVERSATIONS: usize = 64;

/// Where an application sends its model calls.
pub(crate) type Upstream = Arc<OnceLock<SocketAddr>>;

/// `serve` starts one member's application, and `configure` edits its sidecar's configuration.
pub(crate) async fn start(
    sidecar: &Path,
    model: &Model,
    serve: impl AsyncFn(Upstream) -> Result<SocketAddr>,
    configure: fn(&mut Value),
) -> Result<Group> {
    let upstreams = <[Upstream; MEMBERS]>::default();
    let mut ports = Vec::new();
    for upstream in &upstreams {
        ports.push(serve(Arc::clone(upstream)).await?.port());
    }
    let next = Cell::new(0);
    let group = Group::start_with(sidecar, MEMBERS, |mut config| {
        config["classes"][0]["port"] = json!(ports[next.replace(next.get() + 1)]);
        config["upstreams"] = json!([model.upstream()]);
        configure(&mut config);
        config
    });
    let group = group.await?;
    for (number, upstream) in upstreams.iter().enumerate() {
        let api = group.api(number).context("find the sidecar")?;
        upstream.get_or_init(|| api);
    }
    Ok(group)
}

/// Calls the model for the command at `position`, which is `None` without Decree.
pub(crate) async fn call_model(
    upstream: Option<SocketAddr>,
    position: Option<HeaderValue>,
    prompt: Bytes,
) -> Result<Response<Incoming>> {
    let mut call = Request::post("/v1/upstreams/model").header("host", "bench").body(Full::new(prompt))?;
    if let Some(position) = position {
        call.headers_mut().insert("decree-command", position);
    }
    HttpConnection::connect(upstream.context("find the model")?).await?.open(call).await
}
