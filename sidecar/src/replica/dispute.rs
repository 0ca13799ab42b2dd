//! Decides whether an application instance is disputed, from the votes of the other agents in the log. No I/O.
//!
//! A majority is counted among the agents that respond, so that a class survives the loss of its other pods. A diverged
//! agent would then be a majority whenever its peers restart. It therefore remembers that they differed, and may not
//! speak for its class alone until it and other agents outnumber them. An agent's absence never ends a dispute.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use decree_wire::position::Position;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

pub(super) mod doubts;
#[cfg(test)]
mod tests;
pub(super) mod timeline;
pub(super) mod witnesses;

/// An agent that has ignored this many requests no longer weighs against the agents that agree with this one.
const MAX_UNANSWERED: u8 = 3;
/// An overruled agent is forgotten this long after it last differed, because its pod may have been rebuilt.
const OVERRULED_RETENTION: Duration = Duration::from_secs(60);
/// Limit on the agents that are remembered, and on their differing votes.
pub(super) const MAX_PEERS: usize = 64;

/// What two agents have compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Aspect {
    Digest,
    State,
}

/// One comparison with another agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Point {
    /// The last entry before it that could have changed the state.
    pub(crate) position: Position,
    pub(crate) aspect: Aspect,
}

/// Why an instance may not speak for its class alone. The journal stores this, so the fields are a format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Dispute {
    /// Where each pod first differed. This pod is among them if its state changed without a command.
    pub(crate) pods: BTreeMap<String, Point>,
    /// A majority shares another digest or state.
    pub(crate) is_outvoted: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum StoredDispute {
    V1(Dispute),
}

/// An agent that has differed, and has not agreed since.
#[derive(Debug)]
struct Dissenter {
    first: Point,
    last_differed: Instant,
    unanswered: u8,
    /// A majority has confirmed this instance. The dissenter keeps differing, which is no new evidence.
    is_overruled: bool,
}

impl Dissenter {
    fn new(first: Point) -> Self {
        Self { first, last_differed: Instant::now(), unanswered: 0, is_overruled: false }
    }
}

/// The last positions at which an agent agreed.
#[derive(Debug, Default)]
struct Agreement {
    digest: Option<Position>,
    state: Option<Position>,
}

impl Agreement {
    /// Equal digests say nothing about a difference that only a state check has found.
    fn covers(&self, point: Point, has_state_check: bool) -> bool {
        let needs_state = point.aspect == Aspect::State && has_state_check;
        Some(point.position) <= if needs_state { self.state } else { self.digest }
    }
}

/// Which agents agree with one application instance, and which differ.
#[derive(Debug)]
pub(super) struct Peers {
    dissenters: BTreeMap<String, Dissenter>,
    agreements: BTreeMap<String, Agreement>,
    /// The recent differing values with their agents, which show whether the dissenters agree with each other.
    other_values: VecDeque<(String, u64)>,
    is_outvoted: bool,
    pub(super) has_state_check: bool,
}

impl Default for Peers {
    fn default() -> Self {
        Self::new(None)
    }
}

impl Peers {
    pub(super) fn new(stored: Option<Dispute>) -> Self {
        let is_outvoted = stored.as_ref().is_some_and(|dispute| dispute.is_outvoted);
        let pods = stored.into_iter().flat_map(|dispute| dispute.pods);
        Self {
            dissenters: pods.map(|(pod, first)| (pod, Dissenter::new(first))).collect(),
            agreements: BTreeMap::new(),
            other_values: VecDeque::new(),
            is_outvoted,
            has_state_check: true,
        }
    }

    pub(super) fn dispute(&self) -> Option<Dispute> {
        let pods: BTreeMap<_, _> = self.open().map(|(pod, first)| (pod.clone(), first)).collect();
        (!pods.is_empty()).then_some(Dispute { pods, is_outvoted: self.is_outvoted })
    }

    /// Whether the dispute would end if the dissenters turned out to be gone.
    pub(super) fn has_support(&self) -> bool {
        self.open().any(|(_, first)| self.agreeing(first) > 1)
    }

    pub(super) fn agree(&mut self, agent: &str, Point { position, aspect }: Point) {
        let agreement = self.agreements.entry(agent.to_owned()).or_default();
        agreement.digest = agreement.digest.max(Some(position));
        if aspect == Aspect::State {
            agreement.state = agreement.state.max(Some(position));
        }
        if let Some(dissenter) = self.dissenters.get_mut(agent) {
            dissenter.unanswered = 0;
            if agreement.covers(dissenter.first, self.has_state_check) {
                self.dissenters.remove(agent);
            }
        }
        if self.agreements.len() > MAX_PEERS {
            let oldest = self.agreements.iter().min_by_key(|(_, agreement)| agreement.digest);
            let oldest = oldest.map(|(agent, _)| agent.clone()).unwrap_or_default();
            self.agreements.remove(&oldest);
        }
        self.settle();
    }

    /// `value` is the agent's digest, or a hash of its state.
    pub(super) fn differ(&mut self, agent: &str, point: Point, value: u64) {
        self.agreements.remove(agent);
        self.dissenters.retain(|_, dissenter| {
            !dissenter.is_overruled || dissenter.last_differed.elapsed() < OVERRULED_RETENTION
        });
        if let Some(dissenter) = self.dissenters.get_mut(agent) {
            dissenter.last_differed = Instant::now();
            dissenter.unanswered = 0;
        } else if self.dissenters.len() < MAX_PEERS {
            self.dissenters.insert(agent.to_owned(), Dissenter::new(point));
        }
        self.other_values.truncate(MAX_PEERS - 1);
        self.other_values.push_front((agent.to_owned(), value));
        let sharing = self
            .other_values
            .iter()
            .filter(|(pod, other)| *other == value && self.dissenters.contains_key(pod));
        let sharing = sharing.map(|(pod, _)| pod).collect::<BTreeSet<_>>().len();
        self.is_outvoted |= sharing * 2 > self.responding_dissenters() + self.agreeing(point);
        self.settle();
    }

    /// The state of this instance, in pod `own`, has changed without a command. Earlier agreements were on another one.
    pub(super) fn state_changed(&mut self, own: &str, position: Position) {
        self.agreements.clear();
        let mut own_past = Dissenter::new(Point { position, aspect: Aspect::State });
        own_past.unanswered = MAX_UNANSWERED;
        self.dissenters.insert(own.to_owned(), own_past);
    }

    /// That change has been undone or confirmed.
    pub(super) fn change_ended(&mut self, own: &str) {
        self.dissenters.remove(own);
        self.settle();
    }

    /// Whether the dispute is with more than the earlier state of this instance, in pod `own`.
    pub(super) fn differs_from_others(&self, own: &str) -> bool {
        self.open().any(|(pod, _)| pod != own)
    }

    /// This agent's request for votes is in the log.
    pub(super) fn asked(&mut self) {
        // Before this request counts, because no agent could answer it yet.
        self.settle();
        for dissenter in self.dissenters.values_mut() {
            dissenter.unanswered = dissenter.unanswered.saturating_add(1);
        }
    }

    /// The dissenters that no majority has overruled.
    fn open(&self) -> impl Iterator<Item = (&String, Point)> {
        let open = self.dissenters.iter().filter(|(_, dissenter)| !dissenter.is_overruled);
        open.map(|(pod, dissenter)| (pod, dissenter.first))
    }

    /// The number of agents that share this instance's result at `point`, including this one.
    fn agreeing(&self, point: Point) -> usize {
        let others = self.agreements.iter().filter(|(agent, _)| !self.dissenters.contains_key(*agent));
        others.filter(|(_, agreement)| agreement.covers(point, self.has_state_check)).count() + 1
    }

    fn responding_dissenters(&self) -> usize {
        self.dissenters.values().filter(|dissenter| dissenter.unanswered < MAX_UNANSWERED).count()
    }

    fn settle(&mut self) {
        let dissenters = self.responding_dissenters();
        let overruled = self.open().filter(|(_, first)| self.agreeing(*first) > dissenters.max(1));
        let overruled: Vec<String> = overruled.map(|(pod, _)| pod.clone()).collect();
        for (pod, dissenter) in &mut self.dissenters {
            dissenter.is_overruled |= overruled.contains(pod);
        }
        let is_outnumbered = self.open().any(|(_, first)| self.agreeing(first) < dissenters.max(2));
        self.is_outvoted &= is_outnumbered;
    }
}
