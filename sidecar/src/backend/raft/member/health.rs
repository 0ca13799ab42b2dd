//! The problems of the local member and its group that the agent reports.

use decree_wire::heartbeat::{Trouble, reason};

use super::LocalMember;
use crate::backend::raft::RaftLog;
use crate::backend::raft::transport::refusals::LogFault;
use crate::backend::raft::types::MemberId;
use crate::util::{now_ms, rounded_duration};

/// What a replica reports while it gets no entries. They blame the network, or promise progress.
const SYMPTOMS: [&str; 3] = ["LogUnreachable", "WaitingForLog", "CatchingUp"];

impl LocalMember {
    /// Adds all of the member's problems to the agent's.
    pub(crate) fn add_troubles(&self, troubles: &mut Vec<Trouble>) {
        self.add_unready(troubles);
        troubles.extend(self.damage().filter(|damage| !troubles.contains(damage)));
        troubles.extend(self.certificate().and_then(|validity| validity.trouble(now_ms())));
        let Some(log) = self.log().filter(|log| !log.fence.is_fenced() && !log.has_conflict()) else {
            return;
        };
        troubles.extend(stale_followers(log));
        troubles.extend(conflicting_followers(log));
        troubles.extend(damaged_followers(log));
        troubles.extend(clock_skew(self.pod(), &log.sequencer.clock().skewed()));
        troubles.extend(self.roster().unwrap_or_default().troubles());
    }

    /// Adds why the member makes the agent unready, in place of the symptoms. Damage counts only if it holds up the replica.
    pub(crate) fn add_unready(&self, troubles: &mut Vec<Trouble>) {
        let is_symptom = |trouble: &Trouble| SYMPTOMS.contains(&trouble.reason.as_str());
        let blocking_damage = || self.damage().filter(|_| troubles.iter().any(is_symptom));
        if let Some(cause) = self.conflict().or_else(|| self.stale_disk()).or_else(blocking_damage) {
            troubles.retain(|trouble| !is_symptom(trouble));
            troubles.insert(0, cause);
        }
    }

    /// Why the agent must serve no request, if the member has stopped at a conflict.
    pub(crate) fn conflict(&self) -> Option<Trouble> {
        self.log()?.has_conflict().then(|| conflict(self.pod()))
    }

    fn stale_disk(&self) -> Option<Trouble> {
        self.is_stale().then(|| Trouble {
            reason: reason::STALE_DISK.into(),
            message: format!(
                "{} has lost entries that it acknowledged, probably because it was restored from an older disk. It no \
                 longer votes, and rejoins as a new member once the other members have a quorum. Make sure that they are \
                 running.",
                self.pod()
            ),
        })
    }

    fn damage(&self) -> Option<Trouble> {
        let cause = self.disk().store().damage()?;
        let message = format!(
            "Part of the Raft log of {} is damaged ({cause}). The member still votes, and replaces its log once the other \
             members have a quorum without it. Make sure that they are running.",
            self.pod()
        );
        Some(Trouble { reason: reason::LOG_DAMAGED.into(), message })
    }
}

/// The report of a member that has stopped at a conflict.
pub(crate) fn conflict(pod: &str) -> Trouble {
    let message = format!(
        "{pod} has committed entries that the group's leader lacks, probably because other members were restored from \
         older disks. It has stopped serving, and may have the only copy of acknowledged commands. Export its log before \
         you delete its volume; `decree reason LogConflict` says how."
    );
    Trouble { reason: reason::LOG_CONFLICT.into(), message }
}

/// The report of a member whose store is too damaged to use.
pub(crate) fn unusable(pod: &str, cause: &str) -> Trouble {
    let message = format!(
        "The Raft log of {pod} is too damaged to use ({cause}). It is replaced once the other members have a quorum, and \
         nothing is deleted until then. Start them, or run `decree reason LogDamaged` if too few are left."
    );
    Trouble { reason: reason::LOG_DAMAGED.into(), message }
}

/// The pods of these members, as a list. `None` if there are none.
fn pods(log: &RaftLog, ids: &[MemberId]) -> Option<String> {
    if ids.is_empty() {
        return None;
    }
    let members = log.view().members.into_iter().filter(|member| ids.contains(&member.id));
    let pods: Vec<_> = members.map(|progress| progress.member.agent).collect();
    (!pods.is_empty()).then(|| pods.join(", "))
}

fn stale_followers(log: &RaftLog) -> Option<Trouble> {
    let pods = pods(log, &log.reversions.reverted())?;
    let message = format!(
        "These members have lost entries that they acknowledged, probably because they were restored from an older disk: \
         {pods}. Each rejoins as a new member once the others have a quorum."
    );
    Some(Trouble { reason: reason::STALE_DISK.into(), message })
}

fn conflicting_followers(log: &RaftLog) -> Option<Trouble> {
    let pods = pods(log, &log.refusals.followers_with(LogFault::Conflict))?;
    let message = format!(
        "The group's log lacks commands that these members have committed, probably because others were restored from \
         older disks: {pods}. They have stopped serving, and may have the only copy. Export their logs before you delete \
         their volumes; `decree reason LogConflict` says how."
    );
    Some(Trouble { reason: reason::LOG_CONFLICT.into(), message })
}

fn damaged_followers(log: &RaftLog) -> Option<Trouble> {
    let pods = pods(log, &log.refusals.followers_with(LogFault::Damage))?;
    let message = format!(
        "These members have a damaged Raft log: {pods}. Each rejoins as a new member once the others have a quorum. \
         Check their disks."
    );
    Some(Trouble { reason: reason::LOG_DAMAGED.into(), message })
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
