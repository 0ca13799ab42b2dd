//! The applications under test, and how to write and read their state.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::Namespace;
use decree_e2e::client::history::ClientResult;
use decree_e2e::client::{Client, Reply, Request};
use decree_e2e::fixtures::agents::Agent;
use decree_e2e::fixtures::manifests;
use decree_wire::PROTOCOL_LEVEL;
use serde_json::{Value, json};

use super::injector::{AGENTS, Target};

/// Timeout per attempt, so that clients do not wait long for a partitioned pod.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(60);

/// The application that runs in the pods. Its engine, group and Deployment share one name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Application {
    Opa,
    /// Each value has its own key. The list of tokens has none.
    KeyedOpa,
    Counter,
}

/// A client operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ClientOperation {
    Put { key: String, value: u64 },
    Get { key: String },
    Append { token: String },
    Count,
}

impl Application {
    /// Creates the groups, engines and agents, waits until they are healthy, and returns a client for each
    /// Service.
    pub(crate) fn start_all(all: &[Self], namespace: &Namespace) -> Result<Vec<Client>> {
        all.iter().try_for_each(|each| each.apply_manifests(namespace))?;
        let start = |each: &Self| {
            each.target().wait_recovered(namespace)?;
            let service = format!("http://{}", namespace.service_address(each.name())?);
            let service = Client::with_timeout(service, ATTEMPT_TIMEOUT);
            if *each != Self::Counter {
                let path = "/v1/data/tokens".to_owned();
                let request = Request { method: "PUT", path, ..json_of("list", "[]".to_owned()) };
                let outcome = service.send_with_retries(&request, TIMEOUT);
                ensure!(
                    outcome.result() == ClientResult::Acknowledged,
                    "create the token list: {:?}",
                    outcome.last
                );
            }
            if *each == Self::KeyedOpa {
                namespace.wait("the keys to be in the log", TIMEOUT, || {
                    let engine = namespace.get_json("decisionengine", each.name())?;
                    let level = engine["status"]["log"]["settings"]["level"].as_u64();
                    Ok((level == Some(u64::from(PROTOCOL_LEVEL))).then_some(()))
                })?;
            }
            Ok(service)
        };
        all.iter().map(start).collect()
    }

    pub(crate) fn target(self) -> Target {
        Target { name: self.name(), container: self.container() }
    }

    fn apply_manifests(self, namespace: &Namespace) -> Result<()> {
        let cluster = namespace.cluster();
        let name = self.name();
        let (engine, pods) = match self {
            Self::Opa | Self::KeyedOpa => {
                (manifests::opa_engine(cluster, name), manifests::opa(name, AGENTS))
            }
            Self::Counter => (manifests::counter_engine(cluster, name), manifests::counters(name, AGENTS)),
        };
        let mut engine = manifests::grouped(engine);
        // OPA takes frequent snapshots, which only its members hold, and the counter keeps its whole log.
        if self != Self::Counter {
            engine["spec"]["snapshots"] = json!({"everyCommands": 300});
            engine["spec"]["agents"][0]["replicate"]["rules"][0]["compact"] = json!(true);
        }
        if self == Self::KeyedOpa {
            let replicate = &mut engine["spec"]["agents"][0]["replicate"];
            let mut keyed = replicate["rules"][0].clone();
            keyed["pathPrefix"] = json!("/v1/data/kept/");
            keyed["key"] = json!({"segment": 4});
            replicate["rules"] = json!([keyed, replicate["rules"][0]]);
            replicate["concurrency"] = json!(8);
        }
        // The disk-full fault uses a memory-backed disk, which counts toward the sidecar's limit.
        engine["spec"]["sidecar"] = json!({"resources": {"limits": {"memory": "512Mi"}}});
        for manifest in [manifests::ephemeral_group(name, AGENTS), engine, pods] {
            namespace.apply(&manifest.to_string())?;
        }
        Ok(())
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Opa | Self::KeyedOpa => "policy",
            Self::Counter => "tally",
        }
    }

    fn container(self) -> &'static str {
        match self {
            Self::Opa | Self::KeyedOpa => "opa",
            Self::Counter => "counter",
        }
    }

    /// Builds the request for an operation. Reads use a barrier.
    pub(crate) fn request(self, operation: &ClientOperation, id: &str) -> Request {
        let get = |path: String| {
            let headers = vec![("decree-read", "barrier".to_owned())];
            Request { method: "GET", path, headers, ..Request::default() }
        };
        match operation {
            ClientOperation::Put { key, value } => {
                let path = format!("/v1/data/kept/{key}");
                Request { method: "PUT", path, ..json_of(id, value.to_string()) }
            }
            ClientOperation::Get { key } => get(format!("/v1/data/kept/{key}")),
            ClientOperation::Append { token } if self != Self::Counter => {
                let patch = json!([{"op": "add", "path": "/-", "value": token}]).to_string();
                let headers = vec![("content-type", "application/json-patch+json".to_owned())];
                let path = "/v1/data/tokens".to_owned();
                Request { method: "PATCH", path, id: Some(id.to_owned()), headers, body: patch }
            }
            ClientOperation::Append { token } => {
                let path = "/increment".to_owned();
                let body = token.clone();
                Request { method: "POST", path, id: Some(id.to_owned()), body, ..Request::default() }
            }
            ClientOperation::Count => get("/count".to_owned()),
        }
    }

    /// The number in a response, if any: the value read, or the count after an increment.
    pub(crate) fn number(self, reply: &Reply) -> Result<Option<u64>> {
        if reply.body.is_empty() {
            return Ok(None);
        }
        let body: Value =
            serde_json::from_str(&reply.body).with_context(|| format!("parse {:?}", reply.body))?;
        let field = if self == Self::Counter { "count" } else { "result" };
        Ok(body[field].as_u64())
    }

    /// Reads all tokens in order, directly from the application.
    pub(crate) fn tokens(self, agent: &Agent) -> Result<Vec<String>> {
        let client = self.direct_client(agent);
        let tokens = match self {
            Self::Opa | Self::KeyedOpa => client.get_json("/v1/data/tokens")?["result"].take(),
            Self::Counter => client.get_json("/tokens")?,
        };
        serde_json::from_value(tokens).with_context(|| format!("read the tokens of {}", agent.pod))
    }

    /// Reads all stored values by key, directly from the application.
    pub(crate) fn values(self, agent: &Agent) -> Result<BTreeMap<String, u64>> {
        if self == Self::Counter {
            return Ok(BTreeMap::new());
        }
        let values = self.direct_client(agent).get_json("/v1/data/kept")?["result"].take();
        serde_json::from_value(values).with_context(|| format!("read the values of {}", agent.pod))
    }

    fn direct_client(self, agent: &Agent) -> Client {
        let port = if self == Self::Counter { manifests::COUNTER_PORT } else { manifests::OPA_PORT };
        agent.application(port)
    }
}

fn json_of(id: &str, body: String) -> Request {
    let headers = vec![("content-type", "application/json".to_owned())];
    Request { id: Some(id.to_owned()), headers, body, ..Request::default() }
}
