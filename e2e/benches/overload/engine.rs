//! Three new agents, whose applications take a fixed time and no CPU for each command.

use std::cell::Cell;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use decree_bench::rounds::MEMBERS;
use decree_bench::server;
use decree_bench::sidecars::Group;
use decree_bench::topic_agents::{self, Agent};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::{Request, Response};
use serde_json::{Value, json};

/// The commands that an application applies in a second, with or without keys.
pub(crate) const CAPACITY: u32 = 10;
const CONCURRENCY: u32 = 4;

pub(crate) struct Setup {
    pub(crate) sidecar: PathBuf,
    /// Without them, the backend is Raft.
    pub(crate) brokers: Option<String>,
    pub(crate) has_keys: bool,
}

/// Dropping it kills the sidecars.
pub(crate) struct Engine {
    pub(crate) apis: Vec<SocketAddr>,
    _group: Option<Group>,
    _agents: Vec<Agent>,
}

impl Setup {
    pub(crate) async fn start(&self, has_queue: bool) -> Result<Engine> {
        let concurrency = if self.has_keys { CONCURRENCY } else { 1 };
        let mut applications = Vec::new();
        for _ in 0..MEMBERS {
            applications.push(start_application(Duration::from_secs(1) * concurrency / CAPACITY).await?);
        }
        match &self.brokers {
            Some(brokers) => self.on_kafka(brokers, &applications, has_queue).await,
            None => self.on_raft(&applications, has_queue).await,
        }
    }

    async fn on_raft(&self, applications: &[SocketAddr], has_queue: bool) -> Result<Engine> {
        let next = Cell::new(0);
        let edit = |mut config: Value| {
            config["classes"][0]["port"] = json!(applications[next.replace(next.get() + 1)].port());
            config["overload"] = json!({"queue": has_queue});
            self.edit_settings(&mut config["group"]["fixed"]["settings"]);
            config
        };
        let group = Group::start_with(&self.sidecar, MEMBERS, edit).await?;
        Ok(Engine { apis: group.apis(), _group: Some(group), _agents: Vec::new() })
    }

    async fn on_kafka(&self, brokers: &str, applications: &[SocketAddr], has_queue: bool) -> Result<Engine> {
        let edit = |settings: &mut Value| self.edit_settings(settings);
        let mut engine = topic_agents::Engine::create_with(brokers, "overload", edit).await?;
        engine.has_queue = has_queue;
        let mut agents = Vec::new();
        for (n, application) in applications.iter().enumerate() {
            agents.push(Agent::start(&engine, &self.sidecar, &format!("bench-{n}"), *application).await?);
        }
        Ok(Engine { apis: agents.iter().map(|agent| agent.api).collect(), _group: None, _agents: agents })
    }

    fn edit_settings(&self, settings: &mut Value) {
        if self.has_keys {
            enable_keys(settings, CONCURRENCY);
        }
    }
}

pub(crate) fn enable_keys(settings: &mut Value, concurrency: u32) {
    settings["classes"]["bench"]["extensions"] = json!({"concurrency": {"limit": concurrency}});
}

pub(crate) async fn start_application(delivery: Duration) -> Result<SocketAddr> {
    let apply = move |request: Request<Incoming>| async move {
        request.into_body().collect().await?;
        tokio::time::sleep(delivery).await;
        Ok(Response::default())
    };
    server::start(apply).await
}
