//! One class of a run: its agents, their front address and their latest statuses.

use std::cell::OnceCell;
use std::net::SocketAddr;

use tokio::sync::watch;

use super::agent::Agent;
use super::configuration::Launch;
use crate::sidecar::status::Status;

/// Each agent's status, or `None` if its sidecar does not respond.
pub(super) type Statuses = Vec<Option<Status>>;

#[derive(Debug)]
pub(super) struct Class<'a> {
    pub(super) launch: &'a Launch,
    pub(super) agents: &'a [Agent],
    pub(super) front: SocketAddr,
    pub(super) statuses: watch::Sender<Statuses>,
    /// The position at which the class became ready. Its copies have applied the later commands live.
    pub(super) ready_at: OnceCell<u64>,
}

impl<'a> Class<'a> {
    /// In `agents`, those of one class are adjacent.
    pub(super) fn new(launch: &'a Launch, agents: &'a [Agent], front: SocketAddr) -> Self {
        let mut classes = agents.chunk_by(|one, next| one.class == next.class);
        let agents = classes.find(|own| own[0].class == launch.class).unwrap_or_default();
        Self {
            launch,
            agents,
            front,
            statuses: watch::Sender::new(vec![None; agents.len()]),
            ready_at: OnceCell::new(),
        }
    }
}
