//! A group that publishes to Kafka loses all its pods, and the operator is killed after each step of the
//! restore.

use std::collections::BTreeSet;

use anyhow::Result;
use decree_e2e::fixtures::agents::status_of;
use decree_e2e::workload::kafka_pipeline::Mirrored;
use serde_json::Value;

use super::{operator, repair};

const ENGINE: &str = "mirrored";
const AGENTS: usize = 3;
const PROPOSALS: usize = 400;

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_restore_ends_whoever_began_it() -> Result<()> {
    repair::in_namespace("group-restore", |namespace| {
        let mirrored = Mirrored::start(namespace, ENGINE, AGENTS, PROPOSALS)?;
        let life = mirrored.genesis()?["incarnation"].clone();
        let mut killed = BTreeSet::new();
        let acknowledged = mirrored.lose_all_pods(|group| {
            if let Some(step) = step(group, &life)
                && killed.insert(step)
            {
                operator::kill(namespace.cluster())?;
                println!("killed the operator: {step}");
            }
            Ok(())
        })?;
        anyhow::ensure!(!killed.is_empty(), "the operator was not killed, so nothing was tested");
        mirrored.judge(&acknowledged)
    })
}

/// The latest restore step shown in the group's status.
fn step(group: &Value, life: &Value) -> Option<&'static str> {
    let genesis = &group["status"]["genesis"];
    if genesis["incarnation"] != *life {
        Some("the next epoch is chosen")
    } else if !genesis["ending"].is_null() {
        Some("the epoch's end is recorded")
    } else {
        (status_of(group, "QuorumLost") == Some("True")).then_some("the loss is detected")
    }
}
