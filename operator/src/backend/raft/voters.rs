//! Decides whether a group has dedicated voters, and how many pods they need. No I/O.
//!
//! The choice follows from the facts in every round. It becomes permanent once a dedicated voter votes, so a user can
//! still opt out of voters that have never started.

use decree_wire::group::Durability;
use decree_wire::level::LogCapability;

use super::facts::{Facts, Pod, Voting};

/// What the choice depends on besides the planner's facts.
#[derive(Clone, Debug, Default)]
pub struct Circumstances {
    /// `status.dedicatedVoters`.
    pub is_recorded: bool,
    /// `spec.storage.ephemeral`.
    pub is_ephemeral: bool,
    /// The highest ordinal among the voters' claims that are bound to a volume, which may hold an earlier group's log.
    pub last_bound_claim: Option<usize>,
    /// The log's protocol level, if it is known.
    pub log_level: Option<u32>,
    /// The level to which the engine limits its log.
    pub max_level: Option<u32>,
    /// The engine names its own sidecar image, whose level is unknown until a pod responds.
    pub has_own_image: bool,
}

/// Completes the facts with the choice of voters.
pub fn decide(facts: &mut Facts, circumstances: &Circumstances) {
    facts.voting = choose(facts, circumstances);
    if facts.voting != Voting::Pods {
        facts.voter_pods = pod_count(facts, circumstances);
        // The operator creates these pods again even if their StatefulSet is missing now.
        facts.wanted.extend((0..facts.voter_pods).map(|ordinal| facts.voter_set.pod(ordinal)));
    }
}

/// Chooses who votes.
pub(super) fn choose(facts: &Facts, circumstances: &Circumstances) -> Voting {
    if circumstances.is_recorded || last_voting_ordinal(facts).is_some() {
        return Voting::Dedicated;
    }
    if circumstances.is_ephemeral {
        return Voting::Pods;
    }
    if has_members(facts) {
        let can_move = circumstances.log_level.is_some_and(supports_voters) && loses_log_with_pods(facts);
        return if can_move { Voting::Moving } else { Voting::Pods };
    }
    let resumes = circumstances.last_bound_claim.is_some();
    if resumes || can_start_dedicated(facts, circumstances) { Voting::Dedicated } else { Voting::Pods }
}

/// The number of voter pods. One beyond `spec.voters` stays for as long as it votes, or may hold the log.
pub(super) fn pod_count(facts: &Facts, circumstances: &Circumstances) -> usize {
    let last = if has_members(facts) { last_voting_ordinal(facts) } else { circumstances.last_bound_claim };
    last.map_or(0, |last| last + 1).max(facts.voters)
}

/// The highest ordinal of a dedicated voter that votes, according to the newest membership that is known.
pub fn last_voting_ordinal(facts: &Facts) -> Option<usize> {
    let responses = facts.pods.iter().filter_map(|pod| pod.answer.as_ref());
    let reported = responses.filter(|response| facts.genesis.is_none() || response.genesis == facts.genesis);
    let newest = reported.filter_map(|response| response.membership.as_ref()).max_by_key(|known| known.at);
    let places =
        newest.iter().flat_map(|known| known.voters.iter().flatten().filter_map(|id| known.members.get(id)));
    let recorded = facts.remembered.iter().filter(|member| member.votes).map(|member| &member.pod);
    places.map(|place| &place.pod).chain(recorded).filter_map(|pod| facts.voter_set.ordinal(pod)).max()
}

fn has_members(facts: &Facts) -> bool {
    let mut responses = facts.pods.iter().filter_map(|pod| pod.answer.as_ref());
    !facts.remembered.is_empty() || responses.any(|response| response.membership.is_some())
}

fn supports_voters(level: u32) -> bool {
    LogCapability::DedicatedVoters.is_in(level)
}

fn application_pods(facts: &Facts) -> impl Iterator<Item = &Pod> + Clone {
    facts.pods.iter().filter(|pod| !facts.voter_set.contains(&pod.name))
}

/// Whether the log would be lost with the application's pods if they voted.
fn loses_log_with_pods(facts: &Facts) -> bool {
    let recorded = facts.remembered.iter().filter(|member| !facts.voter_set.contains(&member.pod));
    let mut claims =
        application_pods(facts).map(|pod| &pod.claim).chain(recorded.map(|member| &member.claim));
    facts.durability != Durability::Published && claims.all(Option::is_none)
}

fn can_start_dedicated(facts: &Facts, circumstances: &Circumstances) -> bool {
    let pods = application_pods(facts);
    let levels: Vec<u32> = pods.clone().filter_map(|pod| Some(pod.answer.as_ref()?.level)).collect();
    let is_level_known = !circumstances.has_own_image || !levels.is_empty();
    // Such a pod may be a member of a deleted group, whose log then continues.
    let may_hold_log = pods.clone().any(|pod| pod.elder && pod.answer.is_none());
    pods.count() > 0
        && is_level_known
        && !may_hold_log
        && levels.into_iter().chain(circumstances.max_level).all(supports_voters)
        && loses_log_with_pods(facts)
}
