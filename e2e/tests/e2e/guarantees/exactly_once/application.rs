//! The applications under test, and how to write and read their state.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use decree_e2e::Namespace;
use decree_e2e::checkers::fold::LoggedCommand;
use decree_e2e::client::history::ClientResult;
use decree_e2e::client::{Client, Request};
use decree_e2e::fixtures::agents::Agent;
use decree_e2e::fixtures::{manifests, s3};
use serde_json::{Value, json};

pub(crate) const AGENTS: usize = 3;
pub(crate) const COMMANDS_PER_SNAPSHOT: usize = 100;
const TIMEOUT: Duration = Duration::from_secs(60);

/// The application that runs in the pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Application {
    CounterInMemory,
    /// Keeps its files in an emptyDir, which outlives the container.
    CounterOnDisk,
    /// Proposes through the local API, and receives batches.
    BatchingCounter(Backend),
    Opa,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Backend {
    Kafka,
    Raft,
}

impl Application {
    /// Creates the engine and its agents, waits until they serve, and returns a client for the engine's
    /// Service.
    pub(crate) fn start(self, namespace: &Namespace, engine: &str, snapshots: bool) -> Result<Client> {
        let cluster = namespace.cluster();
        let (mut manifest, pods) = match self {
            Self::CounterInMemory => {
                (manifests::counter_engine(cluster, engine), manifests::counters(engine, AGENTS))
            }
            Self::CounterOnDisk => {
                (manifests::counter_engine(cluster, engine), manifests::counters_on_disk(engine, AGENTS))
            }
            Self::BatchingCounter(_) => {
                namespace.apply(&manifests::counter_service(engine).to_string())?;
                (manifests::batching_counter_engine(cluster, engine), manifests::counters(engine, AGENTS))
            }
            Self::Opa => (manifests::opa_engine(cluster, engine), manifests::opa(engine, AGENTS)),
        };
        if self.uses_raft() {
            namespace.apply(&manifests::ephemeral_group(engine, AGENTS).to_string())?;
            manifest = manifests::grouped(manifest);
        }
        if snapshots {
            namespace.start_s3()?;
            manifest["spec"]["snapshots"] = s3::snapshots(COMMANDS_PER_SNAPSHOT as u64);
            manifest["spec"]["agents"][0]["snapshot"] = match self {
                Self::CounterInMemory | Self::BatchingCounter(_) => manifests::counter_endpoints(),
                Self::CounterOnDisk => json!({"volume": {"name": "state"}}),
                Self::Opa => Value::Null,
            };
        }
        namespace.apply(&manifest.to_string())?;
        namespace.apply(&pods.to_string())?;
        namespace.wait_agents(engine, AGENTS, Duration::from_secs(180))?;
        if self.uses_raft() {
            namespace.wait_group(engine, AGENTS, AGENTS, TIMEOUT)?;
        }
        if snapshots {
            namespace.wait("the protocol level for snapshots", TIMEOUT, || {
                let status = namespace.get_json("decisionengine", engine)?["status"].take();
                let expected = decree_wire::PROTOCOL_LEVEL;
                Ok((status["topic"]["settings"]["level"] == expected).then_some(()))
            })?;
        }
        let service = namespace.service_client(engine)?;
        if self == Self::Opa {
            let path = "/v1/data/tokens".to_owned();
            let request =
                Request { method: "PUT", path, id: Some("list".into()), body: "[]".into(), ..json_body() };
            let outcome = service.send_with_retries(&request, TIMEOUT);
            ensure!(
                outcome.result() == ClientResult::Acknowledged,
                "create the token list: {:?}",
                outcome.last
            );
        }
        Ok(service)
    }

    pub(crate) fn uses_raft(self) -> bool {
        self == Self::BatchingCounter(Backend::Raft)
    }

    pub(crate) fn container(self) -> &'static str {
        if self == Self::Opa { "opa" } else { "counter" }
    }

    /// Whether the application reports increments whose response it is delaying.
    pub(crate) fn reports_delays(self) -> bool {
        self != Self::Opa
    }

    /// A request that appends `token`. The counter delays its response by `delay`.
    pub(crate) fn change(self, token: &str, delay: Duration) -> Request {
        let id = Some(token.to_owned());
        if self == Self::Opa {
            let headers = vec![("content-type", "application/json-patch+json".to_owned())];
            let body = json!([{"op": "add", "path": "/-", "value": token}]).to_string();
            return Request { method: "PATCH", path: "/v1/data/tokens".to_owned(), id, headers, body };
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let until = (now + delay).as_millis();
        let path = if matches!(self, Self::BatchingCounter(_)) { "/propose" } else { "/increment" };
        let path = if delay.is_zero() { path.to_owned() } else { format!("{path}?hold-until={until}") };
        Request { method: "POST", path, id, body: token.to_owned(), ..Request::default() }
    }

    /// The token that a logged command appends.
    pub(crate) fn token(self, command: &LoggedCommand) -> Option<String> {
        if self != Self::Opa {
            return Some(command.body.clone());
        }
        let patch: Value = serde_json::from_str(&command.body).ok()?;
        Some(patch[0]["value"].as_str()?.to_owned())
    }

    /// The number of increments whose response is being delayed.
    pub(crate) fn delayed_responses(self, address: &str) -> Result<u64> {
        let health = self.direct_client(address).get_json("/health")?;
        health["holding"]
            .as_u64()
            .with_context(|| format!("find the number of delayed responses in {health}"))
    }

    /// Reads all tokens in order, directly from the application.
    pub(crate) fn tokens(self, agent: &Agent) -> Result<Vec<String>> {
        let client = self.direct_client(&agent.address);
        let tokens = match self {
            Self::Opa => client.get_json("/v1/data/tokens")?["result"].take(),
            Self::CounterInMemory | Self::CounterOnDisk | Self::BatchingCounter(_) => {
                let tokens = client.get_json("/tokens")?;
                let count = client.get_json("/count")?["count"].as_u64();
                let listed = tokens.as_array().map(|all| all.len() as u64);
                ensure!(count == listed, "{} counts {count:?} and lists {listed:?}", agent.pod);
                tokens
            }
        };
        serde_json::from_value(tokens).with_context(|| format!("read the tokens of {}", agent.pod))
    }

    /// The most commands that the agent's current instance has received in one request.
    pub(crate) fn largest_batch(self, agent: &Agent) -> Result<u64> {
        self.direct_client(&agent.address)
            .get_json("/largest-batch")?
            .as_u64()
            .context("read the largest batch")
    }

    fn direct_client(self, address: &str) -> Client {
        let port = if self == Self::Opa { manifests::OPA_PORT } else { manifests::COUNTER_PORT };
        Client::new(format!("http://{address}:{port}"))
    }
}

fn json_body() -> Request {
    Request { headers: vec![("content-type", "application/json".to_owned())], ..Request::default() }
}
