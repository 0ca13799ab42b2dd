//! Decides before each pass over the log whether this agent's revision may apply it, and waits while it may not.

use async_trait::async_trait;
use decree_wire::position::Position;
use decree_wire::rollout::Role;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::{Handover, Holding, View, gate, incoming, messages, outgoing};
use crate::log::StoredEntry;
use crate::protocol::revisions::{Phase, StoredRevisions};
use crate::replica::ports::admission::Admission;
use crate::replica::ports::host::Host;
use crate::replica::{Halt, POLL_INTERVAL};
use crate::snapshot::manifest::Lineage;
use crate::util::ambient::now_ms;

#[async_trait]
impl Admission for Handover {
    fn limit(&self) -> Option<Position> {
        self.view().limit()
    }

    fn is_interrupted(&self) -> bool {
        self.view().is_interrupted()
    }

    fn is_chosen(&self) -> bool {
        let view = self.view();
        view.open_resync().is_some_and(|resync| resync.uid == view.own.uid)
    }

    fn applied_from(&self) -> Option<Position> {
        let view = self.view();
        let active = &view.revisions.active;
        let is_own = view.role() == Role::Active && active.revision.is_some();
        is_own.then_some(active.first)
    }

    fn observe(&self, entries: &[StoredEntry]) {
        self.view.send_if_modified(|view| {
            let mut has_changed = false;
            for stored in entries {
                has_changed |= view.observe(&stored.entry);
            }
            has_changed
        });
    }

    fn revisions(&self, lineage: &Lineage) -> Option<StoredRevisions> {
        self.view().stored(lineage)
    }

    fn resume(&self, stored: Option<&StoredRevisions>, next: Option<Position>) {
        self.change(|view| {
            view.adopt(stored, next.unwrap_or_default());
            if stored.is_some() || next.is_some() {
                view.holding = Holding::StateOf(stored.and_then(|stored| stored.began));
            }
        });
    }

    async fn admit(&self, replica: &mut dyn Host, stop: &CancellationToken) -> Result<(), Halt> {
        stop.run_until_cancelled(gate::pass(replica, self)).await.ok_or(Halt::Stopped)??;
        if !self.view().is_used() {
            self.change(|view| view.holding = Holding::StateOf(None));
            return Ok(());
        }
        let joining = async {
            catch_up(replica, self).await?;
            while !try_to_join(replica, self).await? {
                let seen = self.view().revisions.changed;
                let _ = timeout(POLL_INTERVAL, self.wait(|view| view.revisions.changed != seen)).await;
                if self.view().must_pass_gate_again() {
                    self.change(|view| view.gate.has_passed = false);
                    gate::pass(replica, self).await?;
                }
            }
            // No task waits for this.
            self.view.send_if_modified(|view| {
                view.gate.was_standby = false;
                false
            });
            replica.save_revisions()
        };
        stop.run_until_cancelled(joining).await.ok_or(Halt::Stopped)?
    }

    async fn after_restore(
        &self,
        replica: &mut dyn Host,
        restored: Result<(), Halt>,
        stop: &CancellationToken,
    ) -> Result<(), Halt> {
        incoming::after_restore(replica, self, restored, stop).await
    }

    async fn at_limit(&self, replica: &mut dyn Host, stop: &CancellationToken) -> Result<(), Halt> {
        let (role, open) = {
            let view = self.view();
            (view.role(), view.revisions.open.clone())
        };
        let Some(open) = open else { return Ok(()) };
        replica.save_revisions()?;
        let part = async {
            match (role, &open.phase) {
                (Role::Active, _) => outgoing::stop(replica, self, open.begin).await,
                (Role::Incoming, Phase::Replaying) => {
                    incoming::finish_replay(replica, self, open.begin).await
                }
                (Role::Incoming, _) => incoming::activate(replica, self, open.begin).await,
                _ => Ok(()),
            }
        };
        stop.run_until_cancelled(part).await.ok_or(Halt::Stopped)?
    }
}

/// Verifies the log, and reads it to its head unless the replica simply continues.
async fn catch_up(replica: &mut dyn Host, handover: &Handover) -> Result<(), Halt> {
    if replica.verify_log().await? {
        handover.change(View::rewind);
    } else if replica.has_state() && !handover.is_open() {
        return Ok(());
    }
    let head = replica.log_head().await?;
    while timeout(POLL_INTERVAL * 20, handover.wait(|view| view.next >= head)).await.is_err() {
        replica.set_waiting(Some(messages::reading_revisions()));
    }
    Ok(())
}

/// Returns whether the agent is active or incoming now. Otherwise it reports why not.
async fn try_to_join(replica: &mut dyn Host, handover: &Handover) -> Result<bool, Halt> {
    if !replica.has_state() {
        replica.check_instance()?;
        let interrupted = handover.view().incoming().map(|open| open.begin);
        if let Some(begin) = interrupted {
            handover.abort(begin, "the new pod's application or sidecar restarted").await;
        }
        handover.change(|view| {
            view.provided_for = None;
            view.gate.was_standby |= !view.is_admitted();
            view.holding =
                if view.may_join() { Holding::StateOf(view.revisions.began) } else { Holding::Nothing };
        });
    }
    let (role, trouble, outdated, is_needed, is_due) = {
        let view = handover.view();
        (
            view.role(),
            messages::inactive(&view),
            messages::outdated(&view),
            view.is_needed(),
            view.is_due(now_ms()),
        )
    };
    if role == Role::Retired && !handover.view().was_retired {
        handover.change(|view| view.was_retired = true);
    }
    replica.set_inactive(trouble);
    replica.set_waiting(None);
    match role {
        Role::Active | Role::Incoming => Ok(true),
        Role::Retired if !is_needed => {
            replica.retire();
            replica.save_revisions().map(|()| false)
        }
        _ if replica.has_state() => Err(replica.discard_state(outdated)),
        _ if is_due && !replica.has_hold() => incoming::begin(replica, handover).await,
        _ => Ok(false),
    }
}
