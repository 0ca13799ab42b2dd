//! One class of a run: its agents, their front address and their latest statuses.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use decree_wire::position::Position;
use decree_wire::resync::Resync;
use decree_wire::rollout::RolloutReport;
use tokio::sync::watch;
use tokio::time::timeout;

use super::agent::Agent;
use super::code::ClassCode;
use super::configuration::Launch;
use super::console;
use super::router::Router;
use crate::client::sidecar::status::Status;

/// Each agent's status, or `None` if its sidecar does not respond. Only agents of the active revision count as ready.
pub(super) type Statuses = Vec<Option<Status>>;

#[derive(Debug)]
pub(super) struct Class<'a> {
    pub(super) launch: &'a Launch,
    pub(super) code: &'a ClassCode,
    pub(super) agents: &'a [Agent],
    pub(super) front: SocketAddr,
    pub(super) router: Router,
    pub(super) statuses: watch::Sender<Statuses>,
    /// The position at which the class became ready. Its copies have applied the later commands live.
    pub(super) ready_at: OnceCell<u64>,
    /// The request that the agents have, until it completes.
    pub(super) resync: RefCell<Option<Resync>>,
    /// The addresses whose direct calls have been reported.
    pub(super) direct_addresses: RefCell<BTreeSet<String>>,
    is_only_class: bool,
}

impl<'a> Class<'a> {
    /// In `all`, those of one class are adjacent.
    pub(super) fn new(launch: &'a Launch, code: &'a ClassCode, all: &'a [Agent], front: SocketAddr) -> Self {
        let mut classes = all.chunk_by(|one, next| one.class == next.class);
        let agents = classes.find(|agents| agents[0].class == launch.class).unwrap_or_default();
        // Clients of a class with `apply` call the application itself, which proposes the commands.
        let target =
            |agent: &Agent| if launch.apply_path.is_none() { agent.proxy } else { agent.application };
        Self {
            launch,
            code,
            agents,
            front,
            router: Router::new(agents.iter().map(target))
                .avoiding(agents.iter().position(|agent| agent.reorders.get())),
            statuses: watch::Sender::new(vec![None; agents.len()]),
            ready_at: OnceCell::new(),
            resync: RefCell::default(),
            direct_addresses: RefCell::default(),
            is_only_class: agents.len() == all.len(),
        }
    }

    pub(super) fn publish(&self, statuses: Statuses) {
        self.router.set_ready(statuses.iter().map(|status| status.as_ref().is_some_and(Status::is_serving)));
        self.statuses.send_replace(statuses);
    }

    /// Passes the statuses that are published from now on to `find`, until it returns a value or `limit` has passed.
    pub(super) async fn wait<T>(
        &self,
        limit: Duration,
        mut find: impl FnMut(&Statuses) -> Option<T>,
    ) -> Option<T> {
        let mut statuses = self.statuses.subscribe();
        let found = async {
            while statuses.changed().await.is_ok() {
                if let Some(found) = find(&statuses.borrow_and_update()) {
                    return Some(found);
                }
            }
            None
        };
        timeout(limit, found).await.ok().flatten()
    }

    /// Prints a message, with the class's name if several run.
    pub(super) fn announce(&self, text: &str) {
        if self.is_only_class {
            console::announce(text);
        } else {
            console::announce(&format!("class {}: {text}", self.launch.class));
        }
    }

    /// Drops the statuses of replaced sidecars, and keeps clients and comparisons to the active revision.
    pub(super) fn filter(&self, statuses: &mut [Option<Status>]) {
        for (agent, status) in self.agents.iter().zip(statuses.iter_mut()) {
            if let Some(revision) = &*agent.revision.borrow() {
                status.take_if(|status| {
                    status.rollout.as_ref().is_some_and(|report| report.revision != *revision)
                });
            }
        }
        exclude_inactive(statuses);
    }
}

/// The most recent of the agents' reports about their class's revisions.
pub(super) fn latest_report(statuses: &[Option<Status>]) -> Option<&RolloutReport> {
    statuses.iter().flatten().flat_map(|status| &status.rollout).max_by_key(|report| report.changed)
}

/// The position of the class's last resync.
pub(super) fn last_resync(statuses: &[Option<Status>]) -> Option<Position> {
    Some(latest_report(statuses)?.resynced.as_ref()?.position)
}

/// A retired agent reports that it is ready, and one that lags does not know yet that it is retired.
fn exclude_inactive(statuses: &mut [Option<Status>]) {
    let latest = latest_report(statuses).map_or(0, |report| report.active.number);
    for status in statuses.iter_mut().flatten() {
        if !status.is_active() || status.rollout.as_ref().is_some_and(|report| report.active.number < latest)
        {
            status.ready = false;
            if let Some(replica) = &mut status.replica {
                replica.state_check = None;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_agents_of_the_latest_activation_stay_ready() {
        let mut statuses = [("Active", 1), ("Retired", 2), ("Active", 2)].map(|(role, number)| {
            let rollout = json!({"role": role, "changed": number, "active": {"number": number}});
            serde_json::from_value::<Status>(json!({"ready": true, "rollout": rollout})).ok()
        });
        exclude_inactive(&mut statuses);
        assert_eq!(statuses.map(|status| status.unwrap().ready), [false, false, true]);
    }
}
