//! Step 2: validates the fetched state and converts it to the planner's facts. The planner never reads the
//! raw spec. No I/O.

use std::collections::BTreeSet;
use std::time::Duration;

use decree_crds::group::status::{ConsensusGroupStatus, EngineStatus, Role};
use decree_crds::{ConsensusGroup, ConsensusGroupSpec, labels};
use decree_wire::group::{Genesis, MemberId};
use decree_wire::position::{Incarnation, Position};
use k8s_openapi::api::core::v1::Pod as KubePod;
use kube::ResourceExt;

use super::fetch::Fetched;
use super::timings;
use super::voters::MIN_CLAIM_BYTES;
use crate::backend::raft::durability;
use crate::backend::raft::facts::{Facts, Pod, RecordedMember, Voting};
use crate::backend::raft::genesis;
use crate::backend::raft::name::GroupName;
use crate::backend::raft::pod;
use crate::backend::raft::pod::QueriedPod;
use crate::backend::raft::voter_set::VoterSet;
use crate::backend::raft::voters;
use crate::kubernetes::pods;
use crate::model::conditions::{Alert, Problem, ValidationErrors};
use crate::model::quantity;

/// A validated group that an engine references.
#[derive(Debug)]
pub struct Valid {
    /// The engine.
    pub engine: EngineStatus,
    /// The planner's input.
    pub facts: Facts,
    /// Warnings for spec settings that cannot take effect.
    pub alerts: Vec<Alert>,
}

/// Validates the fetched state and builds the planner's input.
///
/// # Errors
/// If no engine references the group, its status is invalid, or it has not started and its spec is invalid.
pub fn validate(fetched: &Fetched) -> Result<Valid, Problem> {
    let Fetched {
        object,
        engine,
        kafka,
        pods,
        voters: observed,
        claims,
        wanted,
        elders: older_claims,
        heard: highest,
        dealt: processed,
        survey,
        decisions,
        archive,
        fresh,
    } = fetched;
    let empty = ConsensusGroupStatus::default();
    let status = object.status.as_ref().unwrap_or(&empty);
    let engine = engine.clone().ok_or_else(|| not_referenced(&object.name_any(), status.engine.as_ref()))?;
    let recorded = status.genesis.as_ref();
    let parsed = recorded.map(genesis::from_status).transpose().map_err(|error| {
        Problem::needs_action(
            "GenesisUnreadable",
            format!(
                "status.genesis is invalid ({error}), so the group cannot be reconciled. Restore its previous \
                 value."
            ),
        )
    })?;
    let errors = spec_errors(&object.spec);
    // A started group is reconciled despite an invalid spec. Otherwise its membership would go unmanaged.
    if parsed.is_none()
        && let Some(errors) = &errors
    {
        return Err(Problem::needs_action("InvalidSpec", errors.clone()));
    }
    let start_requested = recorded.is_some_and(|genesis| genesis.asked > 0);
    // An epoch known only from its topic does not fix the durability of the next one.
    let had_members = |genesis: &&Genesis| genesis.first != MemberId::UNKNOWN;
    let mut facts = Facts {
        name: GroupName::of(object),
        voters: usize::try_from(object.spec.voters).unwrap_or(1).max(1),
        voting: Voting::Pods,
        voter_set: VoterSet::of(&engine.name),
        voter_pods: 0,
        election_timeout: Duration::from(object.spec.election_timeout),
        durability: match parsed.as_ref().filter(had_members) {
            // Durability is fixed once the group has started, regardless of the current spec.
            Some(genesis) if start_requested || genesis.parent().is_some() => genesis.durability,
            Some(_) | None => durability::resolve(&object.spec, *kafka, pods)?,
        },
        genesis: parsed,
        asked: start_requested,
        ending: recorded.is_some_and(|genesis| genesis.ending),
        remembered: recorded_members(status)?,
        remembered_of: status.members_of.clone().map(Incarnation),
        claims: claims.clone(),
        wanted: wanted.clone(),
        committed: status.committed.and_then(|position| u64::try_from(position).ok()).map(Position),
        heard: *highest,
        seen: status.members.iter().filter_map(|member| Some(member.last_seen.as_ref()?.0)).max(),
        dealt: *processed,
        recover: object.annotations().get(labels::RECOVER).map(|named| Incarnation(named.trim().to_owned())),
        lost: recorded.and_then(genesis::lost),
        published_once: durability::is_exactly_once(&object.spec, *kafka),
        surveyed: survey.surveyed,
        unread: survey.unread,
        decisions: decisions.clone(),
        archive: archive.clone(),
        pods: pods.iter().map(|queried| pod(queried, object, older_claims)).collect(),
        fresh: fresh.clone(),
    };
    let circumstances = observed.circumstances(object, &facts.voter_set);
    voters::decide(&mut facts, &circumstances);
    let mut alerts = durability::alerts(&object.spec, *kafka, facts.genesis.as_ref().filter(had_members));
    if facts.voting == Voting::Dedicated && object.spec.is_ephemeral() {
        let message = "spec.storage.ephemeral has no effect, because the group's log is on dedicated voters. Remove the field.";
        alerts.push(Alert { reason: "StorageFixed", message: message.into() });
    }
    alerts.extend(timings::outdated(&object.spec, pods));
    alerts.extend(errors.map(|message| Alert { reason: "InvalidSpec", message }));
    Ok(Valid { engine, facts, alerts })
}

/// The spec's validation errors. The CRD has the same rules, but the installed CRD may be older or newer than
/// the operator.
fn spec_errors(spec: &ConsensusGroupSpec) -> Option<String> {
    let mut errors = ValidationErrors::default();
    errors.require(matches!(spec.voters, 1 | 3 | 5 | 7), "spec.voters must be odd: 1, 3, 5 or 7");
    let heartbeat = Duration::from(spec.heartbeat_interval);
    errors.require(
        heartbeat.saturating_mul(3) <= Duration::from(spec.election_timeout),
        "spec.heartbeatInterval must be at most a third of spec.electionTimeout",
    );
    if let Some(size) = spec.storage.as_ref().and_then(|storage| storage.size.as_ref()) {
        match quantity::bytes(size) {
            Some(bytes) => {
                errors.require(bytes >= MIN_CLAIM_BYTES, "spec.storage.size must be at least 256Mi")
            }
            None => errors.require(false, quantity::error("spec.storage.size", size)),
        }
    }
    errors.into_message()
}

fn not_referenced(group: &str, bound: Option<&EngineStatus>) -> Problem {
    let message = match bound {
        Some(EngineStatus { name, .. }) => format!(
            "This group's log belongs to engine {name}, which is missing or references another group. Apply \
             {name} again, or delete this group if you no longer need its log."
        ),
        None => format!(
            "No DecisionEngine in this namespace references this group. Set spec.consensusGroup.name to \
             {group} on the engine that should use it."
        ),
    };
    Problem::transient("NotNamed", message)
}

fn recorded_members(status: &ConsensusGroupStatus) -> Result<Vec<RecordedMember>, Problem> {
    let members = status.members.iter().map(|member| {
        let id = member.id.parse::<MemberId>().map_err(|error| {
            Problem::needs_action("MembersUnreadable", format!("status.members is invalid: {error}."))
        })?;
        let pod = member.pod.clone();
        let claim = member.claim.clone();
        Ok(RecordedMember { id, pod, votes: member.role == Role::Voter, claim })
    });
    members.collect()
}

/// Builds the planner's view of a pod. `older_claims` holds the claims that are older than the group.
fn pod(queried: &QueriedPod, group: &ConsensusGroup, older_claims: &BTreeSet<String>) -> Pod {
    let QueriedPod { pod, agent: _, answer: response } = queried;
    let created = |meta: &kube::api::ObjectMeta| meta.creation_timestamp.as_ref().map(|time| time.0);
    let started = pod::has_started(pod);
    let claim = pod::claim(pod);
    // Creation timestamps have one-second resolution.
    let ran = started && created(&pod.metadata) <= created(&group.metadata);
    Pod {
        name: pod.name_any(),
        place: queried.place(),
        ending: pods::is_terminating(pod),
        begun: started,
        elder: ran || claim.as_ref().is_some_and(|claim| older_claims.contains(claim)),
        open: is_open(pod),
        claim,
        answer: response.clone(),
    }
}

/// Whether the pod's readiness gate is open.
fn is_open(pod: &KubePod) -> bool {
    let conditions = pod.status.as_ref().and_then(|status| status.conditions.as_deref());
    conditions.unwrap_or_default().iter().any(|c| c.type_ == labels::MEMBER_GATE && c.status == "True")
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use k8s_openapi::jiff::Timestamp;
    use serde_json::json;

    use super::*;
    use crate::controller::cache::groups::Survey;

    #[test]
    fn an_invalid_spec_blocks_a_new_group_but_only_warns_for_a_started_one() {
        let valid = |spec: serde_json::Value, status: Option<serde_json::Value>| {
            let mut object = ConsensusGroup::new("g", serde_json::from_value(spec).unwrap());
            object.status = status.map(|status| serde_json::from_value(status).unwrap());
            validate(&Fetched {
                object,
                engine: Some(EngineStatus::default()),
                kafka: false,
                pods: vec![],
                voters: Default::default(),
                claims: BTreeSet::new(),
                wanted: BTreeSet::new(),
                elders: BTreeSet::new(),
                heard: None,
                dealt: None,
                survey: Survey::default(),
                decisions: None,
                archive: Default::default(),
                fresh: Incarnation("fresh".into()),
            })
        };
        assert!(valid(json!({"voters": 7, "heartbeatInterval": "333ms"}), None).unwrap().alerts.is_empty());
        let bad = || json!({"voters": 4, "heartbeatInterval": "334ms"});
        let problem = valid(bad(), None).unwrap_err();
        assert_eq!(problem.reason, "InvalidSpec");
        assert!(problem.message.contains("voters") && problem.message.contains("heartbeatInterval"));
        assert_eq!(valid(json!({"voters": 9}), None).unwrap_err().reason, "InvalidSpec");
        let started = json!({"genesis": {"incarnation": "one", "first": "000000000000001f"}});
        assert_eq!(valid(bad(), Some(started)).unwrap().alerts[0].reason, "InvalidSpec");
    }

    #[test]
    fn a_pod_predates_the_group_if_it_ran_earlier_or_has_an_older_claim() {
        let at = |second| Some(Time(Timestamp::from_second(second).unwrap()));
        let mut group = ConsensusGroup::new("g", decree_crds::group::ConsensusGroupSpec::default());
        group.metadata.creation_timestamp = at(100);
        let predates_group = |created: i64, runs: bool, older_claims: &[&str]| {
            let mut queried = pods::example("a", true);
            queried.metadata.creation_timestamp = at(created);
            let status = json!({
                "operator": "1", "engine": "e", "class": "c", "application": "a", "container": "decree", "image": "i",
                "volumes": [], "claim": "state-a",
            });
            queried.annotations_mut().insert(labels::STATUS.into(), status.to_string());
            let state = if runs { json!({"running": {}}) } else { json!({"waiting": {}}) };
            let sidecar = json!([{
                "name": "decree", "image": "i", "imageID": "i", "ready": runs, "restartCount": 0, "state": state,
            }]);
            queried.status.as_mut().unwrap().init_container_statuses =
                serde_json::from_value(sidecar).unwrap();
            let queried = QueriedPod { pod: Arc::new(queried), agent: None, answer: None };
            let older_claims: BTreeSet<String> =
                older_claims.iter().map(|claim| (*claim).to_owned()).collect();
            pod(&queried, &group, &older_claims).elder
        };
        assert!(
            predates_group(100, true, &[])
                && !predates_group(101, true, &[])
                && !predates_group(100, false, &[])
        );
        assert!(predates_group(101, false, &["state-a"]) && !predates_group(101, false, &["state-b"]));
    }
}
