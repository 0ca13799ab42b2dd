//! Finds out which of two differing copies each other copy agrees with.

use std::time::Duration;

use decree_wire::file_state::{self, Part};
use decree_wire::heartbeat::reason;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::dev::agent::Agent;
use crate::dev::class::Statuses;
use crate::dev::compare::report::Finding;
use crate::dev::compare::state::state_of;
use crate::render::compare::difference::Difference;

#[derive(Debug)]
pub(super) struct Sides<'a> {
    pub(super) pair: [&'a Agent; 2],
    /// Every copy, with the index in `pair` of the one that it equals. Empty if some copy equals neither.
    members: Vec<(&'a Agent, usize)>,
    /// Whether each of `pair` reports that its state changed without a command.
    pub(super) changed_while_idle: [bool; 2],
}

impl<'a> Sides<'a> {
    /// Waits up to `limit` for all copies to check their state at one position, and compares their `parts`.
    pub(super) async fn find(
        agents: &'a [Agent],
        pair: [&'a Agent; 2],
        parts: &[Part],
        statuses: &mut watch::Receiver<Statuses>,
        limit: Duration,
    ) -> Self {
        drop(timeout(limit, statuses.wait_for(are_comparable)).await);
        let statuses = statuses.borrow();
        let status_of =
            |wanted: &Agent| statuses.get(agents.iter().position(|agent| agent.name == wanted.name)?);
        let hash_of = |agent: &Agent| Some(state_of(status_of(agent)?)?.hash.as_str());
        let are_equal = |left: &Agent, right: &Agent| {
            let differing = file_state::differing_parts(&[hash_of(left)?, hash_of(right)?]);
            Some(!differing.iter().any(|part| parts.contains(part)))
        };
        let with_side = |agent: &'a Agent| match pair.map(|other| are_equal(agent, other)) {
            [Some(true), Some(false)] => Some((agent, 0)),
            [Some(false), Some(true)] => Some((agent, 1)),
            _ => None,
        };
        let members: Option<Vec<_>> = if are_comparable(&statuses) {
            agents.iter().filter(|agent| hash_of(agent).is_some()).map(with_side).collect()
        } else {
            None
        };
        let changed_while_idle = pair.map(|agent| {
            let mut troubles = status_of(agent).into_iter().flatten().flat_map(|status| &status.troubles);
            troubles.any(|trouble| trouble.reason == reason::STATE_CHANGED)
        });
        Self { pair, members: members.unwrap_or_default(), changed_while_idle }
    }

    /// All other copies, if they agree with each other against the one on this `side`.
    pub(super) fn opponents_of(&self, side: usize) -> Option<Vec<&'a Agent>> {
        let opposite = self.members.iter().filter(|(_, other)| *other != side);
        let others: Vec<_> = opposite.map(|(agent, _)| *agent).collect();
        (others.len() + 1 == self.members.len()).then_some(others)
    }

    /// Extends `differences`, which have the values of `pair`, to all copies.
    pub(super) fn finding(&self, position: u64, mut differences: Vec<Difference>) -> Finding<'a> {
        if !self.members.is_empty() {
            for found in &mut differences {
                found.values = self.members.iter().map(|(_, side)| found.values[*side].clone()).collect();
            }
        }
        let names = self.members.iter().map(|&(agent, _)| agent.name.as_str()).collect();
        Finding { position, names, responses: Vec::new(), differences }
    }
}

fn are_comparable(statuses: &Statuses) -> bool {
    let positions: Vec<_> = statuses.iter().filter_map(state_of).map(|state| state.position).collect();
    let ready = statuses.iter().flatten().filter(|status| status.ready).count();
    positions.len() >= ready && positions.windows(2).all(|pair| pair[0] == pair[1])
}
