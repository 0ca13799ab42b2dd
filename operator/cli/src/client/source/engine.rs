//! An engine's state at one moment, in the same form for every source.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::rc::Rc;

use anyhow::{Result, anyhow};
use decree_crds::engine::status::Digests;
use decree_crds::engine::subscriptions::SubscriptionStatus;
use decree_crds::labels;
use decree_wire::heartbeat::Trouble;
use decree_wire::position::EngineName;
use jiff::Timestamp;
use serde::Serialize;

use super::agent::Agent;
use super::export::Export;
use crate::client::sidecar::status::Status;
use crate::render::diagnosis::Diagnosis;

/// The reason of the finding about agents that differ.
pub(super) const DIVERGED: &str = "Diverged";

pub(crate) struct Engine {
    pub(crate) name: EngineName,
    pub(crate) backend: &'static str,
    pub(crate) digests: Digests,
    pub(crate) agents: Vec<Agent>,
    /// The leader's pod according to the group's status. It may be a dedicated voter, which is no agent.
    pub(crate) leader: Option<String>,
    pub(crate) snapshots: Vec<Snapshot>,
    pub(crate) subscriptions: Vec<SubscriptionStatus>,
    pub(crate) read_only: bool,
    /// Why the engine refuses writes or does not send events.
    pub(crate) conditions: Vec<Trouble>,
    /// The agents' readiness, and every problem with its advice.
    pub(crate) diagnosis: Diagnosis,
    /// The positions of the skipped commands.
    pub(crate) skipped: BTreeSet<u64>,
    /// If this is set, the lists above are empty.
    pub(crate) export: Option<Rc<Export>>,
}

#[derive(PartialEq, Serialize)]
pub(crate) struct Snapshot {
    pub(crate) class: String,
    pub(crate) position: u64,
    pub(crate) bytes: u64,
    pub(crate) time: Timestamp,
}

impl Snapshot {
    /// The class's newest snapshot according to its agents.
    pub(super) fn newest(class: &str, agents: &[Agent]) -> Option<Self> {
        let statuses = agents.iter().filter(|agent| agent.is_in(class)).flat_map(|agent| &agent.status);
        let newest = statuses.filter_map(Status::newest_snapshot).max_by_key(|newest| newest.position)?;
        let time = Timestamp::from_second(newest.time / 1000).ok()?;
        Some(Self { class: class.to_owned(), position: newest.position.0, bytes: newest.bytes, time })
    }
}

impl Engine {
    pub(super) fn of_export(export: &Rc<Export>) -> Self {
        Self {
            name: export.name(),
            backend: "Export",
            digests: Digests::Unknown,
            agents: Vec::new(),
            leader: None,
            snapshots: Vec::new(),
            subscriptions: Vec::new(),
            read_only: export.summary().read_only,
            conditions: Vec::new(),
            diagnosis: Diagnosis::default(),
            skipped: BTreeSet::new(),
            export: Some(Rc::clone(export)),
        }
    }

    /// The agents that respond: first the active ones, then the ready ones, then those that have processed the most.
    pub(super) fn ranked(&self) -> Vec<(&Agent, &Status)> {
        let mut agents: Vec<_> =
            self.agents.iter().filter_map(|agent| Some((agent, agent.status.as_ref().ok()?))).collect();
        agents.sort_by_key(|(_, status)| Reverse(status.rank()));
        agents
    }

    /// The agent that can best serve the log.
    pub(crate) fn furthest(&self) -> Result<(&Agent, &Status)> {
        self.ranked().first().copied().ok_or_else(|| self.no_agent())
    }

    pub(super) fn no_agent(&self) -> anyhow::Error {
        match self.agents.iter().find_map(|agent| Some((&agent.name, agent.status.as_ref().err()?))) {
            Some((name, why)) => anyhow!("no agent responds. Pod {name}: {why}"),
            None => anyhow!("there are no agents. Start pods with the label {}.", labels::ENGINE),
        }
    }
}
