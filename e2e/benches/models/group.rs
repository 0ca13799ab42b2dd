//! A Raft group that records its applications' calls by default, with no upstream.

use std::cell::Cell;
use std::net::SocketAddr;
use std::path::Path;

use anyhow::Result;
use decree_bench::rounds::MEMBERS;
use decree_bench::sidecars::Group;
use decree_wire::hook::DEFAULT_GENERATOR;
use serde_json::{Value, json};

use crate::model::Model;

/// The most conversations that run at once.
pub(crate) const CONVERSATIONS: usize = 64;

/// `serve` starts one member's application, and `configure` edits its sidecar's configuration.
pub(crate) async fn start(
    sidecar: &Path,
    model: &Model,
    serve: impl AsyncFn(&Model) -> Result<SocketAddr>,
    configure: fn(&mut Value),
) -> Result<Group> {
    let applications = Applications::start(MEMBERS, model, serve).await?;
    Group::start_with(sidecar, MEMBERS, applications.edit(configure)).await
}

/// The port of each member's application.
pub(crate) struct Applications(Vec<u16>);

impl Applications {
    pub(crate) async fn start(
        count: usize,
        model: &Model,
        serve: impl AsyncFn(&Model) -> Result<SocketAddr>,
    ) -> Result<Self> {
        let mut ports = Vec::new();
        for _ in 0..count {
            ports.push(serve(model).await?.port());
        }
        Ok(Self(ports))
    }

    /// Edits the configuration of one member after another.
    pub(crate) fn edit(&self, configure: fn(&mut Value)) -> impl Fn(Value) -> Value {
        let next = Cell::new(0);
        move |mut config| {
            config["classes"][0]["port"] = json!(self.0[next.replace(next.get() + 1)]);
            extensions(&mut config)["deterministic"] = json!({"generator": DEFAULT_GENERATOR});
            configure(&mut config);
            config
        }
    }
}

/// The class's settings in a sidecar's configuration.
pub(crate) fn extensions(config: &mut Value) -> &mut Value {
    &mut config["group"]["fixed"]["settings"]["classes"]["bench"]["extensions"]
}
