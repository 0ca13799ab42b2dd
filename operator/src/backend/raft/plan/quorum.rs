//! Diagnoses a group without a leader, and warns when its quorum or log is at risk.

use std::collections::BTreeMap;

use decree_wire::group::{Durability, Genesis, MemberId};
use decree_wire::member::Membership;

use super::wait::no_quorum;
use super::{addresses, gates, published, recover};
use crate::backend::raft::facts::{Facts, Pod, Voting};
use crate::backend::raft::step::Plan;
use crate::backend::raft::view::{Health, View, quorum};
use crate::kubernetes::pods;
use crate::model::conditions::Alert;

const UNPUBLISHED: &str = "acknowledged entries that only they held are lost";

/// Warns in advance if losing pods could lose the log or require manual recovery.
pub(super) fn ephemeral(facts: &Facts, genesis: &Genesis) -> Option<Alert> {
    let is_moved = |set: &BTreeMap<MemberId, String>| {
        set.values().filter(|pod| !facts.voter_set.contains(pod)).count() < quorum(set.len())
    };
    if facts.voting == Voting::Dedicated && voters(facts, genesis).iter().all(is_moved) {
        return None;
    }
    if published::is_exactly_once(facts, genesis) {
        // Kafka has every acknowledged entry, and the group recovers from it automatically.
        return None;
    }
    let staying: Vec<_> =
        facts.pods.iter().filter(|pod| !pod.ending && !facts.voter_set.contains(&pod.name)).collect();
    let ephemeral: Vec<&str> =
        staying.iter().filter(|pod| pod.claim.is_none()).map(|pod| pod.name.as_str()).collect();
    let voters = facts.voters.min(staying.len());
    let safe = staying.len() - ephemeral.len() >= quorum(voters);
    let (loss, alternative) = match genesis.durability {
        Durability::Published => (
            "cannot recover automatically from the decisions topic",
            " Alternatively, set spec.publish.guarantee on the ConsensusGroup to ExactlyOnce.",
        ),
        // The engine has a Kafka cluster, but the group does not publish to it.
        Durability::Quorum if facts.published_once && facts.decisions.is_none() => (
            UNPUBLISHED,
            " Alternatively, set spec.publish on the ConsensusGroup to limit the loss to unpublished \
             entries.",
        ),
        Durability::Quorum => (UNPUBLISHED, ""),
    };
    let remedy = match (facts.voting, genesis.durability) {
        (Voting::Moving | Voting::Dedicated, _) => {
            "The group moves to dedicated voters as soon as they have started."
        }
        (_, Durability::Quorum) if ephemeral.len() == staying.len() => {
            "The operator moves the log to dedicated voters once it has protocol level 23, unless the ConsensusGroup has \
             spec.storage.ephemeral."
        }
        _ => {
            "Run the agents as a StatefulSet with a volumeClaimTemplate, and name it in spec.sidecar.volume on the \
             DecisionEngine."
        }
    };
    (!safe && !ephemeral.is_empty()).then(|| Alert {
        reason: "LogEphemeral",
        message: format!(
            "The log is on ephemeral storage ({}): if {} of {voters} voters are lost at once, the group \
             stops and {loss}. {remedy}{alternative}",
            pods::format_names(ephemeral.iter().copied()),
            quorum(voters),
        ),
    })
}

/// Plans for a started group that has no confirmed leader.
pub(super) fn without_leader(facts: &Facts, genesis: &Genesis) -> Plan {
    let voters = voters(facts, genesis);
    let lost_pods = |set: &BTreeMap<MemberId, String>| {
        let lost = set.iter().filter(|(id, pod)| facts.health(**id, pod) == Health::Lost);
        lost.map(|(_, pod)| pod.clone()).collect::<Vec<_>>()
    };
    let without_quorum = voters.iter().find(|set| set.len() - lost_pods(set).len() < quorum(set.len()));
    let Some(set) = without_quorum.filter(|set| !set.is_empty() && !may_be_outdated(facts, genesis, set))
    else {
        let opens = gates::open_without_leader(facts, genesis, &voters);
        return Plan {
            waiting: Some("Waiting for a leader election."),
            tells: addresses::address_updates(facts, genesis, |_| false),
            ..no_leader(facts, &voters, opens)
        };
    };
    let lost_pods = lost_pods(set);
    let message = format!(
        "{} of {} voters were lost with their disks ({})",
        lost_pods.len(),
        set.len(),
        pods::format_names(lost_pods.iter().map(String::as_str))
    );
    recover::lost(facts, genesis, message)
}

/// Whether an unreachable voter may know a newer membership than `voters`. A responding member may still be
/// catching up and report an old one. False if the voters in the status have lost their quorum too.
fn may_be_outdated(facts: &Facts, genesis: &Genesis, voters: &BTreeMap<MemberId, String>) -> bool {
    if published::voters_are_gone(facts, genesis) {
        return false;
    }
    let responds = |id| facts.responses(genesis).any(|(_, response)| response.id == id);
    let others =
        facts.members_of(genesis).iter().filter(|other| other.votes && !voters.contains_key(&other.id));
    others.into_iter().any(|other| !responds(other.id) && facts.health(other.id, &other.pod) != Health::Lost)
}

/// The plan for a leaderless group that may still reach a quorum. Opens the gates of `opens`.
fn no_leader(facts: &Facts, voters: &[BTreeMap<MemberId, String>], opens: Vec<String>) -> Plan {
    let is_gated = |pod: &&Pod| !pod.open && !pod.ending && !opens.contains(&pod.name);
    let gated: Vec<&str> = facts.pods.iter().filter(is_gated).map(|pod| pod.name.as_str()).collect();
    let is_unavailable = |(id, pod): &(&MemberId, &String)| facts.health(**id, pod) == Health::Away;
    let unavailable: Vec<&str> =
        voters.iter().flatten().filter(is_unavailable).map(|(_, pod)| pod.as_str()).collect();
    let message = match (unavailable.is_empty(), gated.is_empty()) {
        (true, _) => {
            "The group has no leader. An election is in progress, or too few voters are reachable.".to_owned()
        }
        (false, true) => format!(
            "The group has no leader and is waiting for missing pods whose volumes still exist ({}).",
            pods::format_names(unavailable)
        ),
        (false, false) => format!(
            "The group has no leader and is waiting for missing pods whose volumes still exist ({}). An \
             OrderedReady StatefulSet creates them only after {} is ready, which in turn needs them. Delete \
             the StatefulSet with --cascade=orphan and apply it again with podManagementPolicy: Parallel.",
            pods::format_names(unavailable),
            pods::format_names(gated)
        ),
    };
    Plan { opens, ..no_quorum("NoLeader", message + &unresponsive_voters_advice(facts, voters)) }
}

/// Advice about unresponsive voters that are needed for a quorum. Empty if there are none, and otherwise
/// starts with a space.
///
/// The pods of a lost node stay in this state until an administrator deletes them or the Node.
fn unresponsive_voters_advice(facts: &Facts, voters: &[BTreeMap<MemberId, String>]) -> String {
    let responds =
        |id: &MemberId| facts.pods.iter().filter_map(|pod| pod.answer.as_ref()).any(|a| a.id == *id);
    let is_quorum =
        |set: &BTreeMap<MemberId, String>| set.keys().filter(|id| responds(id)).count() >= quorum(set.len());
    let is_voter = |pod: &&Pod| voters.iter().flatten().any(|(_, at)| *at == pod.name);
    let silent = facts.pods.iter().filter(|pod| pod.begun && pod.answer.is_none()).filter(is_voter);
    let names: Vec<&str> = silent.clone().map(|pod| pod.name.as_str()).collect();
    let silent = silent.map(|pod| match &pod.place {
        Some(place) => format!("{} on node {}", pod.name, place.zone),
        None => pod.name.clone(),
    });
    let silent: Vec<String> = silent.collect();
    if silent.is_empty() || voters.iter().all(is_quorum) {
        return String::new();
    }
    format!(
        " Unresponsive voters: {}. If a node is permanently gone, delete the Node. Only if all of these \
         nodes are permanently gone, you can instead run `kubectl -n {} delete pod {} --force \
         --grace-period=0`.",
        pods::format_names(silent.iter().map(String::as_str)),
        facts.name.namespace,
        names.join(" ")
    )
}

/// The voter sets with their pod names, from the newest membership that a member reports, or else from the
/// status.
pub(super) fn voters(facts: &Facts, genesis: &Genesis) -> Vec<BTreeMap<MemberId, String>> {
    let memberships = facts.responses(genesis).filter_map(|(_, response)| response.membership.as_ref());
    if let Some(membership) = memberships.max_by_key(|membership| membership.at) {
        return membership.voters.iter().map(|set| with_pods(set, membership)).collect();
    }
    let voters = facts.members_of(genesis).iter().filter(|member| member.votes);
    vec![voters.map(|member| (member.id, member.pod.clone())).collect()]
}

fn with_pods(set: &[MemberId], membership: &Membership) -> BTreeMap<MemberId, String> {
    let pod = |id: &MemberId| membership.members.get(id).map(|place| place.pod.clone()).unwrap_or_default();
    set.iter().map(|id| (*id, pod(id))).collect()
}

/// Warns if fewer voters are healthy than `spec.voters` requires.
pub(super) fn below_voters(view: &View<'_>) -> Vec<Alert> {
    let voters = view.voters();
    let healthy = voters.iter().filter(|id| view.counts_toward_quorum(**id)).count();
    let wanted = view.facts.voters;
    let missing = wanted.saturating_sub(healthy);
    (missing > 0)
        .then(|| Alert {
            reason: "BelowVoters",
            message: format!(
                "Only {healthy} of {wanted} voters are available and caught up, so the group can tolerate \
                 losing {} of them. Bring up {missing} more to reach spec.voters.",
                healthy.saturating_sub(quorum(voters.len())),
            ),
        })
        .into_iter()
        .collect()
}
