//! Runs agents without Kubernetes: creates an engine's topics and settings, and starts sidecars as local
//! processes.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use decree_kafka::{Admin, Connection, Header, NewRecord, NewTopic, Producer, ProducerSettings};
use decree_wire::PROTOCOL_LEVEL;
use decree_wire::control::Control;
use decree_wire::record::{Record, encode_control};
use serde_json::{Value, json};

use crate::clients::{Load, Sample};
use crate::http::HttpConnection;
use crate::ports::free_address;

const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// Name of the log file in the sidecar's directory.
const LOG: &str = "log";

/// An engine's topics, created as the operator would create them.
#[derive(Debug)]
pub struct Engine {
    pub topic: String,
    /// The backend's part of the sidecar configuration.
    backend: Value,
    /// Whether its agents deliver commands in batches.
    pub has_batches: bool,
    /// Whether requests wait before the log.
    pub has_queue: bool,
}

impl Engine {
    pub async fn create(brokers: &str, name: &str) -> Result<Self> {
        Self::create_with(brokers, name, |_| {}).await
    }

    /// Lets `edit` change the log's settings. The topics have a replica for each of the `brokers`, up to three.
    pub async fn create_with(brokers: &str, name: &str, edit: impl FnOnce(&mut Value)) -> Result<Self> {
        let replicas = brokers.split(',').count().min(3);
        let in_sync = replicas.min(2).to_string();
        let topic = format!("bench.{name}.{}", uuid::Uuid::now_v7().simple());
        let connection = Connection::plain(brokers.split(','), "bench");
        let admin = Admin::open(&connection, Duration::from_secs(10))?;
        let config = BTreeMap::from(
            [("message.timestamp.type", "LogAppendTime"), ("min.insync.replicas", in_sync.as_str())]
                .map(|(key, value)| (key.to_owned(), value.to_owned())),
        );
        for suffix in ["", ".heartbeats"] {
            let new = NewTopic { partitions: 1, replication: replicas.try_into()?, config: config.clone() };
            admin.create_topic(&format!("{topic}{suffix}"), &new).await?;
        }
        let record = settings(edit)?;
        let headers = record.headers.into_iter().map(|(name, value)| Header { name, value }).collect();
        let record = NewRecord { value: record.value, headers, ..NewRecord::default() };
        let producer = Producer::open(&connection, &ProducerSettings::default())?;
        let started = Instant::now();
        while let Err(error) = producer.send(&topic, &record).await {
            if started.elapsed() > READY_TIMEOUT {
                return Err(error).context("append the settings");
            }
        }
        let backend = json!({
            "kafka": {
                "bootstrapServers": connection.bootstrap_servers,
                "topic": topic,
                "topicId": admin.topic(&topic).await?.context("find the newly created topic")?.id,
                "heartbeats": format!("{topic}.heartbeats"),
            },
        });
        Ok(Self::existing(topic, backend))
    }

    /// An engine whose `topic` already has its settings.
    pub fn existing(topic: String, backend: Value) -> Self {
        Self { topic, backend, has_batches: false, has_queue: true }
    }

    fn config(&self, application: SocketAddr) -> Value {
        let mut config = self.backend.clone();
        config["level"] = json!(PROTOCOL_LEVEL);
        config["engine"] = json!({"namespace": "bench", "name": "bench"});
        config["cluster"] = json!("bench");
        config["heartbeatMs"] = json!(1000);
        config["classes"] = json!([{
            "name": "bench",
            "port": application.port(),
            "overdueAfterMs": 30_000,
            "mode": {"apply": {"path": "/"}},
        }]);
        if self.has_batches {
            config["classes"][0]["batch"] = json!({});
        }
        config["overload"] = json!({"queue": self.has_queue});
        config
    }
}

/// The log's settings entry, as changed by `edit`.
pub fn settings(edit: impl FnOnce(&mut Value)) -> Result<Record> {
    let mut settings = json!({
        "level": PROTOCOL_LEVEL,
        "engine": {"namespace": "bench", "name": "bench"},
        "cluster": "bench",
        "dedup": {"window": 1_000_000, "outcomes": 10_000, "outcomeBytes": 64 << 20},
        "classes": {"bench": {"digest": "Outcome", "maxAttempts": 8}},
    });
    edit(&mut settings);
    Ok(encode_control(&Control::Settings(serde_json::from_value(settings)?))?)
}

/// A sidecar process, killed on drop.
#[derive(Debug)]
pub struct Agent {
    child: Child,
    directory: tempfile::TempDir,
    pub api: SocketAddr,
    health: SocketAddr,
}

impl Drop for Agent {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Agent {
    /// Starts a sidecar for the application at `application`, and waits until it is ready.
    pub async fn start(engine: &Engine, sidecar: &Path, name: &str, application: SocketAddr) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        for name in ["document", "state", "run"] {
            std::fs::create_dir(directory.path().join(name))?;
        }
        let config = directory.path().join("document").join(decree_wire::document::FILE);
        std::fs::write(config, engine.config(application).to_string())?;
        let addresses = [free_address()?, free_address()?, free_address()?];
        let mut command = Command::new(sidecar);
        command.env_clear().env("DECREE_POD", name).env("DECREE_CLASS", "bench").env("DECREE_LOG", "warn");
        // Otherwise a batch has only one command.
        command.env("DECREE_RESTART", "Container");
        command.stdout(File::create(directory.path().join(LOG))?);
        for flag in ["document", "state", "run"] {
            command.arg(format!("--{flag}")).arg(directory.path().join(flag));
        }
        for (flag, address) in ["--api", "--health", "--replicate"].iter().zip(addresses) {
            command.arg(flag).arg(address.to_string());
        }
        let child = command.spawn().with_context(|| format!("start {}", sidecar.display()))?;
        let mut agent = Self { child, directory, api: addresses[0], health: addresses[1] };
        agent.until_ready().await?;
        Ok(agent)
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Orders commands while the replica applies as many as it can.
    pub async fn order(&self, load: Load) -> Result<Sample> {
        let sample = load.propose(&[self.api], &[self.pid()], 202).await?;
        sample.settle(&[self.api]).await
    }

    async fn until_ready(&mut self) -> Result<()> {
        let started = Instant::now();
        loop {
            if let Ok(mut client) = HttpConnection::connect(self.health).await
                && matches!(client.get("/readyz").await, Ok(200))
            {
                return Ok(());
            }
            let ended = self.child.try_wait()?;
            if ended.is_some() || started.elapsed() > READY_TIMEOUT {
                let state = ended.map_or("is not ready".to_owned(), |status| format!("exited with {status}"));
                let log = std::fs::read_to_string(self.directory.path().join(LOG))?;
                bail!("the sidecar at {} {state} after {:?}; log: {log}", self.health, started.elapsed());
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}
