//! The ordering backends of the demo and their manifests.

use anyhow::{Result, ensure};
use decree_e2e::TestCluster;
use serde_json::json;

/// Ordering backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Backend {
    /// Raft among the pods' sidecars, with no external dependency
    Group,
    /// A single Kafka partition
    Kafka,
    /// A non-partitioned Pulsar topic
    Pulsar,
}

const GROUP: &str = include_str!("group.yaml");
const KAFKA: &str = include_str!("kafka.yaml");
const PULSAR: &str = include_str!("pulsar.yaml");
const APPLICATION: &str = include_str!("opa.yaml");
/// Test cluster values in the manifests. They are replaced for an external cluster.
const LOCAL_BROKERS: &str = r#"["10.77.0.11:9092", "10.77.0.12:9092", "10.77.0.13:9092"]"#;
const LOCAL_IMAGE: &str = "decree.dev/opa:dev";

impl Backend {
    /// Each backend has its own namespace, so the demos can share a cluster: an engine's backend is
    /// immutable.
    pub(crate) fn namespace(self) -> &'static str {
        match self {
            Self::Group => "shop",
            Self::Kafka => "shop-kafka",
            Self::Pulsar => "shop-pulsar",
        }
    }

    /// A `DecisionEngine` backed by a `ConsensusGroup`, Kafka or Pulsar, and an ordinary Deployment with one extra
    /// label.
    pub(crate) fn manifests(self, cluster: &TestCluster) -> Result<String> {
        ensure!(
            KAFKA.contains(LOCAL_BROKERS) && APPLICATION.contains(LOCAL_IMAGE),
            "the demo manifests must contain the test cluster's broker addresses and image"
        );
        let engine = match self {
            Self::Group => GROUP.to_owned(),
            Self::Pulsar => PULSAR.to_owned(),
            Self::Kafka => {
                let servers: Vec<String> = cluster.kafka_bootstrap().split(',').map(str::to_owned).collect();
                KAFKA.replace(LOCAL_BROKERS, &json!(servers).to_string())
            }
        };
        Ok(format!("{engine}---\n{}", APPLICATION.replace(LOCAL_IMAGE, &cluster.image("opa"))))
    }

    /// The Decree resource kinds that this backend uses.
    pub(crate) fn kinds(self) -> &'static [&'static str] {
        match self {
            Self::Group => &["decisionengines", "consensusgroups"],
            Self::Kafka | Self::Pulsar => &["decisionengines"],
        }
    }
}
