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
    let applications = Applications::start(MEMBERS, serve).await?;
    let group = Group::start_with(sidecar, MEMBERS, applications.edit(model, configure)).await?;
    applications.connect(&group)?;
    Ok(group)
}

/// The port and the upstream of each member's application.
pub(crate) struct Applications(Vec<(u16, Upstream)>);

impl Applications {
    pub(crate) async fn start(
        count: usize,
        serve: impl AsyncFn(Upstream) -> Result<SocketAddr>,
    ) -> Result<Self> {
        let mut applications = Vec::new();
        for _ in 0..count {
            let upstream = Upstream::default();
            applications.push((serve(Arc::clone(&upstream)).await?.port(), upstream));
        }
        Ok(Self(applications))
    }

    /// Edits the configuration of one member after another.
    pub(crate) fn edit(&self, model: &Model, configure: fn(&mut Value)) -> impl Fn(Value) -> Value {
        let next = Cell::new(0);
        move |mut config| {
            let (port, _) = &self.0[next.replace(next.get() + 1)];
            config["classes"][0]["port"] = json!(port);
            config["upstreams"] = json!([model.upstream()]);
            configure(&mut config);
            config
        }
    }

    /// Makes each application call the model through its sidecar.
    pub(crate) fn connect(&self, group: &Group) -> Result<()> {
        for (number, (_, upstream)) in self.0.iter().enumerate() {
            let api = group.api(number).context("find the sidecar")?;
            upstream.get_or_init(|| api);
        }
        Ok(())
    }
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
