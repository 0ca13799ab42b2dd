//! Plans the start of a group whose decisions topic already exists, typically because the group was deleted
//! with all its pods and re-created.
//!
//! The operator first looks up which log the topic holds. If it is this engine's log, the operator resumes
//! its last epoch as one that has lost all members, and normal recovery follows. If it is another log, the
//! group does not start.

use decree_wire::group::{Genesis, MemberId};
use decree_wire::member::Found;

use super::recover;
use super::wait::no_quorum;
use crate::backend::raft::facts::{DecisionsTopic, Facts};
use crate::backend::raft::step::{Plan, Step};
use crate::model::conditions::Problem;

const CHECKING_TOPIC: &str = "Checking which log the decisions topic holds.";

/// The plan that must precede a new log, or `None` if a new log may start. `member` performs the
/// lookup.
pub(super) fn before_new_log(facts: &Facts, member: MemberId) -> Option<Plan> {
    let DecisionsTopic { topic, found, due, why } = facts.decisions.as_ref()?;
    let is_member = |response: &decree_wire::member::Member| response.id == member;
    let pod = facts.pods.iter().find(|pod| pod.answer.as_ref().is_some_and(is_member));
    let find = match pod {
        Some(pod) if *due => Some(Step::Find { pod: pod.name.clone(), topic: topic.clone() }),
        _ => None,
    };
    match found {
        Some(Found::Nothing) => None,
        None => {
            let why = why.as_ref().map(|why| format!(" The last check failed: {why}")).unwrap_or_default();
            let message = format!("Checking which log topic {topic} holds before starting the group.{why}");
            Some(Plan { step: find, waiting: Some(CHECKING_TOPIC), ..no_quorum("Beginning", message) })
        }
        Some(Found::Other { why }) => {
            let message = format!(
                "The decisions topic {topic} already holds {why}. Set spec.publish.topic on the \
                 ConsensusGroup to another topic, or delete this topic if it is no longer needed."
            );
            let problems = vec![Problem::needs_action("TopicConflict", message.clone())];
            Some(Plan { step: find, problems, ..no_quorum("TopicConflict", message) })
        }
        Some(Found::Log { genesis, last }) => {
            let message = format!("Resuming the log on topic {topic}, which ends at position {last}.");
            // Keep the recorded durability regardless of the spec. It determines whether the topic has every
            // acknowledged entry.
            let step = Some(Step::Resume { genesis: genesis.clone(), last: Some(*last) });
            Some(Plan { step, waiting: Some("Resuming the group."), ..no_quorum("Beginning", message) })
        }
    }
}

/// Plans for an epoch that is known only from its decisions topic.
pub(super) fn resume_from_topic(facts: &Facts, genesis: &Genesis) -> Plan {
    let reported = facts.reported_geneses().find(|reported| reported.incarnation == genesis.incarnation);
    if let Some(reported) = reported.cloned() {
        // A pod with the epoch's log has appeared after all, and its genesis is more complete.
        let step = Some(Step::Resume { genesis: reported, last: None });
        return Plan {
            step,
            waiting: Some("Resuming the group."),
            ..no_quorum("Beginning", "Reading the group's membership from its pods.")
        };
    }
    recover::lost(facts, genesis, "No pod holds the group's log".to_owned())
}
