//! The problems of the local member and its group that the agent reports.

use decree_wire::heartbeat::{Trouble, reason};

use super::LocalMember;
use crate::backend::raft::RaftLog;
use crate::util::{now_ms, rounded_duration};

/// What a replica reports while it gets no entries. They blame the network, or promise progress.
const STALE_DISK_SYMPTOMS: [&str; 3] = ["LogUnreachable", "WaitingForLog", "CatchingUp"];

impl LocalMember {
    /// Adds all of the member's problems to the agent's.
    pub(crate) fn add_troubles(&self, troubles: &mut Vec<Trouble>) {
        self.add_unready(troubles);
        troubles.extend(self.certificate().and_then(|validity| validity.trouble(now_ms())));
        let Some(log) = self.log().filter(|log| !log.fence.is_fenced()) else { return };
        troubles.extend(stale_followers(log));
        troubles.extend(clock_skew(self.pod(), &log.sequencer.clock().skewed()));
        troubles.extend(self.roster().unwrap_or_default().troubles());
    }

    /// Adds why the member makes the agent unready, in place of the symptoms.
    pub(crate) fn add_unready(&self, troubles: &mut Vec<Trouble>) {
        if !self.is_stale() {
            return;
        }
        troubles.retain(|trouble| !STALE_DISK_SYMPTOMS.contains(&trouble.reason.as_str()));
        let message = format!(
            "{} has lost entries that it acknowledged, probably because it was restored from an older disk. It no longer \
             votes, and rejoins as a new member once the other members have a quorum. Make sure that they are running.",
            self.pod()
        );
        troubles.insert(0, Trouble { reason: reason::STALE_DISK.into(), message });
    }
}

fn stale_followers(log: &RaftLog) -> Option<Trouble> {
    let reverted = log.reversions.reverted();
    let followers = log.view().members.into_iter().filter(|follower| reverted.contains(&follower.id));
    let pods: Vec<_> = followers.map(|follower| follower.member.agent).collect();
    (!pods.is_empty()).then(|| Trouble {
        reason: reason::STALE_DISK.into(),
        message: format!(
            "These members have lost entries that they acknowledged, probably because they were restored from an older \
             disk: {}. Each rejoins as a new member once the others have a quorum. Upgrade its sidecar if that is 0.5.0 \
             or older.",
            pods.join(", ")
        ),
    })
}

fn clock_skew(leader: &str, skewed: &[(String, i64)]) -> Option<Trouble> {
    let describe = |(pod, offset): &(String, i64)| {
        format!(
            "{pod} is {} {}",
            rounded_duration(offset.unsigned_abs()),
            if *offset > 0 { "ahead" } else { "behind" }
        )
    };
    (!skewed.is_empty()).then(|| Trouble {
        reason: reason::CLOCK_SKEW.into(),
        message: format!(
            "Compared with the clock of the leader {leader}, {}. Synchronize the clocks of their machines.",
            skewed.iter().map(describe).collect::<Vec<_>>().join(", and ")
        ),
    })
}
