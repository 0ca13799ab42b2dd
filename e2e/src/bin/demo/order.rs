//! The two orders that can be shown, and what differs between them.

use anyhow::{Result, ensure};
use decree_e2e::TestCluster;
use serde_json::json;

/// Who agrees on the order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Order {
    /// The pods' own sidecars, by Raft; nothing else is needed
    Group,
    /// Kafka, in one partition
    Kafka,
}

const GROUP: &str = include_str!("group.yaml");
const KAFKA: &str = include_str!("kafka.yaml");
const APPLICATION: &str = include_str!("opa.yaml");
/// What the manifests name on a bed, and is the user's own elsewhere.
const BED_SERVERS: &str = r#"["10.77.0.11:9092", "10.77.0.12:9092", "10.77.0.13:9092"]"#;
const BED_IMAGE: &str = "decree.dev/opa:dev";

impl Order {
    /// One for each, so that both can be seen on one cluster: an engine keeps its order for life.
    pub(crate) fn namespace(self) -> &'static str {
        match self {
            Self::Group => "shop",
            Self::Kafka => "shop-kafka",
        }
    }

    /// One `DecisionEngine`, with a `ConsensusGroup` or a Kafka cluster; and a Deployment that differs from any other by
    /// one label.
    pub(crate) fn manifests(self, cluster: &TestCluster) -> Result<String> {
        ensure!(
            KAFKA.contains(BED_SERVERS) && APPLICATION.contains(BED_IMAGE),
            "the manifests name a bed's parts"
        );
        let engine = match self {
            Self::Group => GROUP.to_owned(),
            Self::Kafka => {
                let servers: Vec<String> = cluster.kafka_bootstrap().split(',').map(str::to_owned).collect();
                KAFKA.replace(BED_SERVERS, &json!(servers).to_string())
            }
        };
        Ok(format!("{engine}---\n{}", APPLICATION.replace(BED_IMAGE, &cluster.image("opa"))))
    }

    /// The kinds of Decree's own that there are then.
    pub(crate) fn kinds(self) -> &'static [&'static str] {
        match self {
            Self::Group => &["decisionengines", "consensusgroups"],
            Self::Kafka => &["decisionengines"],
        }
    }
}
