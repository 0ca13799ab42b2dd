//! A group that publishes to Kafka loses all its pods, and the operator is killed after each step of the
//! restore.

use std::collections::BTreeSet;

use anyhow::Result;
use decree_e2e::fixtures::agents::status_of;
use decree_e2e::workload::kafka_pipeline::KafkaPipeline;
use serde_json::Value;

use super::{operator, repair};

const ENGINE: &str = "mirrored";
const AGENTS: usize = 3;
const PROPOSALS: usize = 400;

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_restore_completes_although_the_operator_is_killed_at_each_step() -> Result<()> {
    repair::in_namespace("group-restore", |namespace| {
        let pipeline = KafkaPipeline::start(namespace, ENGINE, AGENTS, PROPOSALS)?;
        let epoch = pipeline.genesis()?["incarnation"].clone();
        let mut killed = BTreeSet::new();
        let acknowledged = pipeline.lose_all_pods(|group| {
            if let Some(step) = step(group, &epoch)
                && killed.insert(step)
            {
                operator::kill(namespace.cluster())?;
                println!("killed the operator: {step}");
            }
            Ok(())
        })?;
        anyhow::ensure!(!killed.is_empty(), "the operator was not killed, so nothing was tested");
        pipeline.verify(&acknowledged)
    })
}

/// The latest restore step shown in the group's status.
fn step(group: &Value, epoch: &Value) -> Option<&'static str> {
    let genesis = &group["status"]["genesis"];
    if genesis["incarnation"] != *epoch {
        Some("the next epoch is chosen")
    } else if !genesis["ending"].is_null() {
        Some("the epoch's end is recorded")
    } else {
        (status_of(group, "QuorumLost") == Some("True")).then_some("the loss is detected")
    }
}
