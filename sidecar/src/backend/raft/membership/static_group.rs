//! Forms a group with static membership, follows edits of its list, and appends the initial settings to its log.

use std::time::Duration;

use decree_wire::document::group::{Fixed, FixedMember};
use futures::future::join_all;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::roster::{Roster, RosterTracker};
use super::static_plan::{Facts, Member, PeerStatus, Step, replaces_all_voters, step};
use super::{discovery, static_settings};
use crate::backend::raft::member::LocalMember;
use crate::backend::raft::membership::{Change, MAX_PROMOTION_LAG};
use crate::backend::raft::peers::Target;
use crate::backend::raft::peers::client::PeerClient;
use crate::backend::raft::{RaftLog, membership, types};
use crate::log::failures::{BlockedOperations, Operation};

/// Poll interval of the leader, and of any member that is not in the group yet. It bounds how long a member that
/// lost its disk waits to be added.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Poll interval of a follower, which only watches the other members until it is elected.
const FOLLOWER_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Poll interval of a follower while the group differs from its list.
const INCOMPLETE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Runs the local member's part of group formation.
pub(crate) struct GroupFormation {
    pub(crate) pod: String,
    pub(crate) fixed: Fixed,
    pub(crate) member: LocalMember,
    pub(crate) log: RaftLog,
    pub(crate) peers: PeerClient,
    pub(crate) blocked: BlockedOperations,
}

impl GroupFormation {
    /// Reconciles the membership until `stop` is canceled. `configured` returns the current configuration, and
    /// `log_level` the log's protocol level, once that is known.
    pub(crate) async fn run(
        mut self,
        configured: impl Fn() -> Option<Fixed>,
        log_level: impl Fn() -> Option<u32>,
        stop: CancellationToken,
    ) {
        let work = async {
            let mut has_settings = false;
            let mut tracker = RosterTracker::default();
            loop {
                let advice =
                    log_level().and_then(|level| static_settings::old_level_advice(&self.fixed, level));
                self.blocked.record(Operation::Settings, advice);
                let is_list_refused = configured().is_some_and(|current| !self.follow_list(current));
                if self.reconcile(&mut tracker, &mut has_settings, is_list_refused).await {
                    let interval =
                        if tracker.is_complete() { FOLLOWER_POLL_INTERVAL } else { INCOMPLETE_POLL_INTERVAL };
                    let _ = timeout(interval, self.log.wait_for_leadership()).await;
                } else {
                    sleep(POLL_INTERVAL).await;
                }
            }
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = work => {}
        }
    }

    /// Adopts the configured list of members. Returns `false` if it is refused.
    fn follow_list(&mut self, current: Fixed) -> bool {
        if current.incarnation != self.fixed.incarnation || current.members == self.fixed.members {
            return true;
        }
        let members = self.log.view().members;
        let voters = members.iter().filter(|progress| progress.voter);
        let voters: Vec<_> = voters.map(|progress| progress.member.agent.as_str()).collect();
        if replaces_all_voters(&current.members, &voters) {
            return false;
        }
        self.fixed.members = current.members;
        true
    }

    /// Observes the group and takes one step. Returns whether this member is a follower.
    async fn reconcile(
        &self,
        tracker: &mut RosterTracker,
        has_settings: &mut bool,
        is_list_refused: bool,
    ) -> bool {
        let mut facts = self.facts().await;
        self.follow_addresses(&facts);
        let roster = Roster { is_list_refused, ..tracker.update(&self.fixed.members, &facts) };
        facts.stopped.clone_from(&roster.stopped);
        self.member.set_roster(roster);
        let next = step(&self.pod, &self.fixed.members, &facts);
        let why = if let Step::Wait(why) = &next { Some(why.clone()) } else { None };
        self.blocked.record(Operation::Group, why);
        if facts.is_leader && !*has_settings {
            match static_settings::ensure(&self.log, &self.fixed).await {
                Ok(()) => *has_settings = true,
                Err(error) => tracing::debug!(%error, "cannot append the initial settings yet"),
            }
        }
        if next == Step::Idle && !facts.is_leader {
            return true;
        }
        if let Err(error) = self.execute(&next).await {
            tracing::info!(?next, %error, "group formation step failed");
        }
        false
    }

    async fn facts(&self) -> Facts {
        let view = self.log.view();
        let own_status = discovery::local_status(&self.member);
        let members = view.members.into_iter().map(|progress| {
            let caught_up =
                progress.matched.is_some_and(|matched| matched + MAX_PROMOTION_LAG >= view.committed);
            let types::Member { agent, address, .. } = progress.member;
            (progress.id, Member { agent, address, is_voter: progress.voter, caught_up })
        });
        let mut facts = Facts {
            has_state: own_status.has_state,
            is_leader: view.leader == Some(view.id),
            members: members.collect(),
            ..Facts::default()
        };
        let own_address = facts.members.get(&view.id).map(|member| &member.address);
        let mut requests = Vec::new();
        for target in self.targets(&facts) {
            // A new address is tried even if it is this member's own.
            if target.pod == self.pod && own_address.is_none_or(|address| *address == target.address) {
                facts.statuses.insert(target.pod, own_status);
            } else {
                requests.push(self.query(target));
            }
        }
        facts.statuses.extend(join_all(requests).await.into_iter().flatten());
        facts
    }

    /// The pods whose status this member needs.
    fn targets(&self, facts: &Facts) -> Vec<Target> {
        let listed = &self.fixed.members;
        if !facts.has_state && listed.first().is_none_or(|first| first.pod != self.pod) {
            return Vec::new();
        }
        let unlisted = facts.unlisted(listed).map(|(_, member)| (&member.agent, &member.address));
        let all = listed.iter().map(|member| (&member.pod, &member.address)).chain(unlisted);
        all.map(|(pod, address)| Target { pod: pod.clone(), address: address.clone() }).collect()
    }

    async fn query(&self, target: Target) -> Option<(String, PeerStatus)> {
        let mut status = discovery::query(&self.peers, &target).await?;
        // The leader notices this before the member does.
        status.is_stale |= self.log.reversions.reverted().contains(&status.id);
        Some((target.pod, status))
    }

    /// Uses each listed address at which its pod responds. If most have changed, no leader could commit them otherwise.
    fn follow_addresses(&self, facts: &Facts) {
        let listed = self.fixed.members.iter();
        let addresses =
            listed.filter_map(|listed| Some((facts.own_status(&listed.pod)?.id, raft_member(listed))));
        self.log.addresses().set_overrides(addresses.collect());
    }

    async fn execute(&self, step: &Step) -> Result<(), membership::Error> {
        match step {
            Step::Bootstrap => {
                tracing::info!(incarnation = %self.fixed.incarnation, "bootstrapping the group");
                let own_member = self.fixed.members.iter().find(|listed| listed.pod == self.pod);
                let own_member = own_member
                    .ok_or_else(|| membership::Error::Refused("this pod is not a listed member".into()))?;
                self.log.initialize(raft_member(own_member)).await
            }
            Step::Add(id, listed) => {
                tracing::info!(
                    id,
                    pod = listed.pod,
                    address = listed.address,
                    "adding a member, or changing its address"
                );
                self.log.change(None, Change::Add(*id, raft_member(listed))).await
            }
            Step::Promote(id, instead_of) => {
                tracing::info!(id, instead_of, "promoting a member to voter");
                self.log.change(None, Change::Promote { id: *id, instead_of: *instead_of }).await
            }
            Step::Remove(id) => {
                tracing::info!(id, "removing a member that lost its disk or is no longer listed");
                self.log.change(None, Change::Remove { id: *id, stays: false }).await
            }
            Step::Wait(_) | Step::Idle => Ok(()),
        }
    }
}

fn raft_member(FixedMember { pod, address }: &FixedMember) -> types::Member {
    types::Member { agent: pod.clone(), address: address.clone(), zone: String::new() }
}
