//! Forms a group with static membership and appends the initial settings to its log.

use std::collections::BTreeMap;
use std::time::Duration;

use decree_wire::control::Control;
use decree_wire::document::group::{Fixed, FixedMember};
use decree_wire::member::Scanned;
use futures::future::join_all;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::discovery;
use super::static_plan::{Facts, Member, Step, step};
use crate::backend::raft::member::LocalMember;
use crate::backend::raft::membership::{Change, MAX_PROMOTION_LAG};
use crate::backend::raft::peers::Target;
use crate::backend::raft::peers::client::PeerClient;
use crate::backend::raft::{RaftLog, membership, types};
use crate::log::failures::{BlockedOperations, Operation};
use crate::log::{self, Log, NewEntry};

/// Poll interval of the leader, and of any member that is not in the group yet. It bounds how long a member that
/// lost its disk waits to be added.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Poll interval of a follower, which has nothing to do until it is elected.
const FOLLOWER_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Runs the local member's part of group formation.
pub(crate) struct GroupFormation {
    pub(crate) own: String,
    pub(crate) fixed: Fixed,
    pub(crate) seat: LocalMember,
    pub(crate) log: RaftLog,
    pub(crate) peers: PeerClient,
    pub(crate) refusals: BlockedOperations,
}

impl GroupFormation {
    /// Reconciles the membership until `stop` is canceled.
    pub(crate) async fn run(self, stop: CancellationToken) {
        let work = async {
            let mut settled = false;
            loop {
                if self.reconcile(&mut settled).await {
                    let _ = timeout(FOLLOWER_POLL_INTERVAL, self.log.lead()).await;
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

    /// Observes the group and takes one step. Returns whether this member is a follower.
    async fn reconcile(&self, settled: &mut bool) -> bool {
        let facts = self.facts().await;
        let next = step(&self.own, &self.fixed.members, &facts);
        let why = if let Step::Wait(why) = &next { Some(why.clone()) } else { None };
        self.refusals.note(Operation::Group, why);
        if facts.leads && !*settled {
            match ensure_settings(&self.log, &self.fixed).await {
                Ok(()) => *settled = true,
                Err(error) => tracing::debug!(%error, "cannot append the initial settings yet"),
            }
        }
        if next == Step::Rest && !facts.leads {
            return true;
        }
        if let Err(error) = self.execute(&next).await {
            tracing::info!(?next, %error, "group formation step failed");
        }
        false
    }

    async fn facts(&self) -> Facts {
        let view = self.log.view();
        let own = discovery::local_status(&self.seat);
        let leads = view.leader == Some(view.id);
        // Only these two act on the answers. If every member asked, the traffic would grow quadratically.
        let asks =
            leads || !own.begun && self.fixed.members.first().is_some_and(|first| first.pod == self.own);
        let others = self.fixed.members.iter().filter(|member| asks && member.pod != self.own);
        let asked = others.map(|FixedMember { pod, address }| async move {
            let target = Target { pod: pod.clone(), address: address.clone() };
            Some((pod.clone(), discovery::query(&self.peers, &target).await?))
        });
        let mut known: BTreeMap<_, _> = join_all(asked).await.into_iter().flatten().collect();
        known.insert(self.own.clone(), own);
        let (members, committed) = (view.members.into_iter(), view.committed);
        Facts {
            begun: own.begun,
            leads,
            members: members
                .map(|seen| {
                    let fit = seen.matched.is_some_and(|matched| matched + MAX_PROMOTION_LAG >= committed);
                    (seen.id, Member { agent: seen.member.agent, votes: seen.voter, fit })
                })
                .collect(),
            known,
        }
    }

    async fn execute(&self, step: &Step) -> Result<(), membership::Error> {
        match step {
            Step::Begin => {
                tracing::info!(incarnation = %self.fixed.incarnation, "bootstrapping the group");
                let own = self.fixed.members.iter().find(|member| member.pod == self.own);
                let own =
                    own.ok_or_else(|| membership::Error::Refused("this pod is not a listed member".into()))?;
                self.log.initialize(raft_member(own)).await
            }
            Step::Add(id, member) => {
                tracing::info!(id, pod = member.pod, "adding a member to the group");
                self.log.change(None, Change::Add(*id, raft_member(member))).await
            }
            Step::Promote(id, instead_of) => {
                tracing::info!(id, instead_of, "promoting a member to voter");
                self.log.change(None, Change::Promote { id: *id, instead_of: *instead_of }).await
            }
            Step::Remove(id) => {
                tracing::info!(id, "removing a member that lost its disk");
                self.log.change(None, Change::Remove { id: *id, stays: false }).await
            }
            Step::Wait(_) | Step::Rest => Ok(()),
        }
    }
}

fn raft_member(FixedMember { pod, address }: &FixedMember) -> types::Member {
    types::Member { agent: pod.clone(), address: address.clone(), zone: String::new() }
}

/// Appends the settings if the log has none, or only ones with a lower protocol level. With `update_settings`,
/// also if the latest ones differ.
async fn ensure_settings(
    log: &RaftLog,
    Fixed { settings, update_settings, .. }: &Fixed,
) -> Result<(), log::Error> {
    let (mut from, mut is_current) = (None, false);
    loop {
        from = match log.scan(from).await? {
            Scanned::Settings { position, settings: found }
                if found.level() < settings.level()
                    || (*update_settings && found.level() == settings.level()) =>
            {
                is_current = *found == *settings;
                Some(position.next())
            }
            Scanned::Settings { .. } | Scanned::Unreadable { .. } => return Ok(()),
            Scanned::Unfinished { next, .. } => Some(next),
            Scanned::Nothing { .. } if is_current => return Ok(()),
            Scanned::Nothing { .. } => break,
        };
    }
    let position = log.append(&NewEntry::Control(Control::Settings(settings.clone()))).await?;
    tracing::info!(%position, "appended the settings to the log");
    Ok(())
}
