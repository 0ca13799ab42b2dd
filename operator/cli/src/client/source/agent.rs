//! One agent of a running engine, and how to reach its sidecar.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::{Result, bail};
use decree_crds::engine::status::Digests;
use decree_wire::comparison::AnsweredCommand;
use decree_wire::heartbeat::Digest;
use http::Method;
use serde::de::DeserializeOwned;

use crate::client::sidecar::status::Status;
use crate::client::sidecar::{Connection, status_code};

/// How a sidecar begins its response for a route that it lacks.
const UNKNOWN_ROUTE: &str = "available endpoints";

pub(crate) struct Agent {
    pub(crate) name: String,
    pub(crate) class: Option<String>,
    pub(crate) ready: bool,
    /// The sidecar's status, or why there is none.
    pub(crate) status: Result<Status, String>,
    pub(super) address: Address,
}

pub(super) enum Address {
    #[cfg(not(decree_quickstart))]
    Pod(std::rc::Rc<crate::client::cluster::Cluster>, Box<k8s_openapi::api::core::v1::Pod>),
    Local {
        api: SocketAddr,
        health: SocketAddr,
        config_dir: PathBuf,
    },
}

impl Agent {
    /// Connects to the local API.
    pub(crate) async fn connect(&self) -> Result<Connection> {
        match &self.address {
            #[cfg(not(decree_quickstart))]
            Address::Pod(cluster, pod) => {
                Box::pin(crate::client::agents::connect(cluster, pod, &self.status)).await
            }
            Address::Local { api, config_dir, .. } => Connection::local(*api, config_dir).await,
        }
    }

    /// Reads JSON from the local API.
    pub(super) async fn get<T: DeserializeOwned>(&self, target: &str) -> Result<T> {
        self.call(Method::GET, target).await
    }

    /// Sends a request without a body to the local API, and reads the JSON of its response.
    pub(super) async fn call<T: DeserializeOwned>(&self, method: Method, target: &str) -> Result<T> {
        match self.connect().await?.json(method, target).await {
            Err(error)
                if status_code(&error) == Some(404) && error.to_string().starts_with(UNKNOWN_ROUTE) =>
            {
                bail!("its sidecar is too old for this. Upgrade the operator, and restart the pod.")
            }
            result => result,
        }
    }

    /// The last commands that its application has answered, oldest first.
    pub(crate) async fn answered(&self) -> Result<Vec<AnsweredCommand>> {
        self.get("/v1/inspect/history").await
    }

    /// The sidecar's metrics in OpenMetrics text.
    pub(crate) async fn metrics(&self) -> Result<String> {
        let mut connection = match &self.address {
            #[cfg(not(decree_quickstart))]
            Address::Pod(cluster, pod) => {
                Box::pin(crate::client::agents::connect_to(cluster, pod, decree_wire::pod::port::HEALTH))
                    .await?
            }
            Address::Local { health, .. } => Connection::to(*health).await?,
        };
        connection.metrics().await
    }

    pub(crate) fn is_in(&self, class: &str) -> bool {
        self.class.as_deref() == Some(class)
    }

    pub(super) fn digest(&self) -> Option<&Digest> {
        self.status.as_ref().ok().filter(|status| status.is_active())?.replica.as_ref()?.digest.as_ref()
    }

    #[cfg(test)]
    pub(crate) fn with_status(status: serde_json::Value) -> Self {
        let status: Status = serde_json::from_value(status).unwrap();
        let api = SocketAddr::from(([127, 0, 0, 1], 0));
        let address = Address::Local { api, health: api, config_dir: PathBuf::new() };
        Self {
            name: "pod".into(),
            class: status.class.clone(),
            ready: status.ready,
            status: Ok(status),
            address,
        }
    }
}

/// Compares the digests of those agents of a class that are at the same position.
pub(super) fn compare_digests<'a>(agents: impl Iterator<Item = &'a Agent>) -> Digests {
    let mut digests: Vec<_> = agents.filter_map(Agent::digest).collect();
    digests.sort_by_key(|digest| digest.position);
    let comparable = digests.windows(2).filter(|pair| pair[0].position == pair[1].position);
    match comparable.map(|pair| pair[0].hash == pair[1].hash).min() {
        Some(true) => Digests::Equal,
        Some(false) => Digests::Diverged,
        None => Digests::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_digests_at_the_same_position_are_compared() {
        let agents = [(1, "a"), (2, "b"), (1, "a"), (2, "c")].map(|(position, hash)| {
            Agent::with_status(json!({"replica": {"digest": {"position": position, "hash": hash}}}))
        });
        let results = [2, 3, 4].map(|count| compare_digests(agents.iter().take(count)));
        assert_eq!(results, [Digests::Unknown, Digests::Equal, Digests::Diverged]);
    }
}
