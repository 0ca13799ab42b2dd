//! Compares a static group with its list of members, and reports the differences that last. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use decree_wire::document::group::FixedMember;
use decree_wire::heartbeat::Trouble;
use tokio::time::Instant;

use super::static_plan::{Facts, list_hash};

/// A shorter difference is part of an ordinary restart or membership change.
const GRACE: Duration = Duration::from_secs(5);

/// How the group differs from this member's list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Roster {
    /// See [`list_hash`].
    pub(super) list: u64,
    /// For each listed pod that does not vote, a clause that says why.
    pub(crate) missing: Vec<String>,
    /// The pods that are voters, but are not listed.
    pub(crate) unlisted: BTreeSet<String>,
    /// The pods that are members, are not listed, and do not respond.
    pub(super) stopped: BTreeSet<String>,
    /// The configured list replaces all voters at once, so the previous one stays in use.
    pub(super) is_list_refused: bool,
}

impl Roster {
    pub(crate) fn troubles(&self) -> Vec<Trouble> {
        let mut troubles = Vec::new();
        if self.is_list_refused {
            let message = "group.fixed.members names none of the group's voters, so the previous list stays in use. Members \
                           that start with that list form an empty group: stop them, and empty their state directories. \
                           Then list the old and the new members together, and remove the old ones once the new ones vote.";
            troubles.push(Trouble { reason: "MembersRefused".into(), message: message.into() });
        }
        if !self.missing.is_empty() {
            let message = format!(
                "The group tolerates fewer failures: {}. Start each missing member, or correct group.fixed.members.",
                self.missing.join("; ")
            );
            troubles.push(Trouble { reason: "VotersMissing".into(), message });
        }
        if !self.unlisted.is_empty() {
            let message = format!(
                "These voters are not in group.fixed.members, but still count toward the quorum: {}. Stop them, and give \
                 all members the same list. They are removed once every listed member votes.",
                self.unlisted.iter().map(String::as_str).collect::<Vec<_>>().join(", ")
            );
            troubles.push(Trouble { reason: "VotersUnlisted".into(), message });
        }
        troubles
    }
}

/// Since when each pod has been in some condition.
#[derive(Debug, Default)]
struct Timers(BTreeMap<String, Instant>);

impl Timers {
    /// Takes the pods that are in the condition now, and returns those for which it has outlasted the grace period.
    fn lasting<'a>(&mut self, pods: impl Iterator<Item = &'a String>) -> BTreeSet<String> {
        self.0 =
            pods.map(|pod| (pod.clone(), self.0.get(pod).copied().unwrap_or_else(Instant::now))).collect();
        self.0.iter().filter(|(_, since)| since.elapsed() >= GRACE).map(|(pod, _)| pod.clone()).collect()
    }
}

#[derive(Debug, Default)]
pub(super) struct RosterTracker {
    missing: Timers,
    unlisted: Timers,
    stopped: Timers,
}

impl RosterTracker {
    pub(super) fn update(&mut self, fixed: &[FixedMember], facts: &Facts) -> Roster {
        // Without a log, this member does not know the voters.
        let listed = if facts.has_state { fixed } else { &[] };
        let absent: BTreeMap<_, _> =
            listed.iter().filter_map(|member| Some((member.pod.clone(), absence(member, facts)?))).collect();
        let missing = self.missing.lasting(absent.keys());
        let unlisted = || facts.unlisted(fixed).map(|(_, member)| member);
        let voters = unlisted().filter(|member| member.is_voter);
        let silent = unlisted().filter(|member| !facts.statuses.contains_key(&member.agent));
        Roster {
            list: list_hash(fixed),
            missing: missing.iter().map(|pod| format!("{pod} {}", absent[pod])).collect(),
            unlisted: self.unlisted.lasting(voters.map(|member| &member.agent)),
            stopped: self.stopped.lasting(silent.map(|member| &member.agent)),
            is_list_refused: false,
        }
    }

    /// Whether the voters were exactly the listed members at the last update.
    pub(super) fn is_complete(&self) -> bool {
        self.missing.0.is_empty() && self.unlisted.0.is_empty()
    }
}

/// Why a listed member does not vote, as words that follow its name.
fn absence(listed: &FixedMember, facts: &Facts) -> Option<String> {
    let Some(status) = facts.statuses.get(&listed.pod) else {
        return Some(format!("does not respond at {}", listed.address));
    };
    match facts.members.get(&status.id) {
        _ if status.has_conflict => Some("has a log that conflicts with the leader's".into()),
        _ if status.is_stale => Some("was restored from an older disk".into()),
        Some(member) if member.agent != listed.pod => {
            Some(format!("has the state directory of {}, and needs an empty one", member.agent))
        }
        Some(member) if member.is_voter => None,
        Some(_) | None => Some("is not a voter yet".into()),
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;
    use crate::backend::raft::membership::static_plan::tests::{complete, fixed, voter};

    #[tokio::test(start_paused = true)]
    async fn a_difference_is_reported_after_the_grace_period_and_until_it_ends() {
        let mut facts = complete();
        facts.statuses.get_mut("a").unwrap().is_stale = true;
        facts.statuses.remove("b");
        facts.members.insert(3, voter("old"));
        let mut tracker = RosterTracker::default();
        let early = tracker.update(&fixed(), &facts);
        assert!(early.troubles().is_empty() && early.stopped.is_empty() && !tracker.is_complete());

        advance(GRACE).await;
        let roster = tracker.update(&fixed(), &facts);
        let expected = [
            "a was restored from an older disk",
            "b does not respond at b:1",
            "c has the state directory of old, and needs an empty one",
        ];
        assert_eq!(roster.missing, expected);
        assert!(roster.unlisted.contains("old") && roster.stopped.contains("old"));
        facts.statuses.insert("old".into(), facts.statuses["c"]);
        assert!(tracker.update(&fixed(), &facts).stopped.is_empty());

        assert!(tracker.update(&fixed(), &complete()).troubles().is_empty() && tracker.is_complete());
    }
}
