//! The model's state: pods, the events that affect them, and what operators observe and do.

use std::collections::BTreeMap;
use std::time::Duration;

use decree_wire::group::{Durability, Genesis, MemberId};
use decree_wire::member::{Found, Leads, Member, Membership, Other, Place, Role, Surveyed};
use decree_wire::position::{Incarnation, Position};

use crate::backend::raft::facts::{DecisionsTopic, Facts, Lost, Pod, RecordedMember, Voting};
use crate::backend::raft::name::GroupName;
use crate::backend::raft::plan::plan;
use crate::backend::raft::step::{LeaderRequest, Plan, Step};
use crate::backend::raft::view::quorum;
use crate::backend::raft::voter_set::VoterSet;
use crate::backend::raft::voters::{self, Circumstances};

/// An event in the model. Numeric arguments select among the available candidates.
#[derive(Clone, Copy, Debug)]
pub(super) enum ModelEvent {
    Create {
        zone: u8,
        name: u8,
    },
    Delete(u8),
    Remove(u8),
    Unresponsive(u8),
    Partition(u8),
    Heal(u8),
    Propose(u16),
    Advance(u8),
    Elect(u8),
    Commit,
    Voters(u8),
    /// Scales the StatefulSet.
    Scale(u8),
    Observe(bool),
    Act {
        operator: bool,
        joint: bool,
    },
    /// An administrator accepts the loss of the epoch in the status. The annotation is never removed.
    AcceptLoss,
    /// The ConsensusGroup is deleted and re-created.
    RecreateGroup,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Agent {
    pub(super) id: MemberId,
    pub(super) zone: u8,
    pub(super) terminating: bool,
    pub(super) unresponsive: bool,
    pub(super) partitioned: bool,
    pub(super) open: bool,
    pub(super) held: bool,
    pub(super) released: bool,
    pub(super) genesis: Option<Genesis>,
    pub(super) last: Option<u64>,
    pub(super) membership: Option<Membership>,
}

#[derive(Default)]
pub(super) struct World {
    pub(super) voters: usize,
    pub(super) last_id: u64,
    pub(super) observations: u64,
    pub(super) changes: u64,
    pub(super) status: Option<Genesis>,
    /// The accepted loss of the previous epoch.
    pub(super) lost: Option<Lost>,
    /// How many times the first member was asked to start.
    pub(super) start_requests: u64,
    pub(super) version: u64,
    pub(super) recorded: Vec<RecordedMember>,
    pub(super) recorded_of: Option<Incarnation>,
    /// The recover annotation.
    pub(super) recover: Option<Incarnation>,
    /// The epoch that the following fields describe.
    pub(super) epoch: Option<Incarnation>,
    pub(super) pods: BTreeMap<String, Agent>,
    /// The replica count of a StatefulSet with a volume per pod, or `None` if disks are ephemeral.
    pub(super) replicas: Option<u8>,
    /// The contents of the volumes whose pods do not exist.
    pub(super) disks: BTreeMap<String, Agent>,
    pub(super) epochs: Vec<Genesis>,
    pub(super) leader: Option<MemberId>,
    pub(super) term: u64,
    pub(super) membership: Option<Membership>,
    /// The previous, committed membership.
    pub(super) previous_membership: Option<Membership>,
    pub(super) head: u64,
    pub(super) commit_index: u64,
    /// Entries are acknowledged only after they are on the decisions topic.
    pub(super) published: bool,
    /// The last epoch that wrote to the topic, and its last index.
    pub(super) topic: Option<(Genesis, u64)>,
    /// The epoch that is fenced on the topic.
    pub(super) fenced: Option<Incarnation>,
    /// `status.genesis.ending`.
    pub(super) epoch_ending: bool,
    /// The operators' cached survey of the fenced epoch.
    pub(super) surveyed: Option<(Incarnation, Surveyed)>,
    /// `status.committed` of a re-created group.
    pub(super) committed: Option<Position>,
    /// The log's level, which decides whether the group moves to dedicated voters.
    pub(super) log_level: Option<u32>,
    /// `status.dedicatedVoters`.
    pub(super) is_dedicated: bool,
}

/// An operator's snapshot of the world.
pub(super) struct Observation {
    facts: Facts,
    /// The version of the status.
    version: u64,
    /// The number of changes so far.
    changes: u64,
}

impl World {
    pub(super) fn name(&self, choice: u8) -> Option<String> {
        let names: Vec<_> = self.pods.keys().collect();
        (!names.is_empty()).then(|| names[usize::from(choice) % names.len()].clone())
    }

    pub(super) fn agent(&self, id: MemberId) -> Option<(&String, &Agent)> {
        self.pods.iter().find(|(_, agent)| agent.id == id)
    }

    pub(super) fn is_reachable(&self, id: MemberId) -> bool {
        self.agent(id).is_some_and(|(_, agent)| !agent.partitioned && self.participates(agent))
    }

    /// Whether the agent participates in the current epoch.
    pub(super) fn participates(&self, agent: &Agent) -> bool {
        self.epoch.is_some() && !agent.held && agent.is_in_epoch(self.epoch.as_ref())
    }

    pub(super) fn voter_sets(&self) -> Vec<Vec<MemberId>> {
        self.membership.as_ref().map(|membership| membership.voters.clone()).unwrap_or_default()
    }

    pub(super) fn last_index(&self, id: MemberId) -> u64 {
        let part = self.agent(id).filter(|(_, agent)| self.participates(agent));
        part.and_then(|(_, agent)| agent.last).unwrap_or(0)
    }

    pub(super) fn has_joint_quorum(
        &self,
        voter_sets: &[Vec<MemberId>],
        predicate: impl Fn(MemberId) -> bool,
    ) -> bool {
        voter_sets.iter().all(|set| set.iter().filter(|id| predicate(**id)).count() >= quorum(set.len()))
    }

    pub(super) fn apply_event(&mut self, event: ModelEvent) {
        let pods = self.pods.len();
        match event {
            ModelEvent::Create { name: 8.., .. } if self.log_level.is_some() => self.scale_voters(),
            ModelEvent::Create { zone, name } if pods < 8 => self.create(zone, name),
            ModelEvent::Delete(choice) => self.update_agent(choice, |agent| agent.terminating = true),
            ModelEvent::Remove(choice) => {
                if let Some(name) = self.name(choice) {
                    self.remove_pod(&name);
                }
            }
            ModelEvent::Unresponsive(choice) => self.update_agent(choice, |agent| agent.unresponsive = true),
            ModelEvent::Partition(choice) => {
                self.update_agent(choice, |agent| agent.partitioned = true);
                self.leader = self.leader.filter(|leader| self.is_reachable(*leader));
            }
            ModelEvent::Heal(choice) => self.update_agent(choice, |agent| {
                agent.unresponsive = false;
                agent.partitioned = false;
            }),
            ModelEvent::Propose(count) => self.propose(u64::from(count)),
            ModelEvent::Advance(choice) => self.advance(choice),
            ModelEvent::Elect(choice) => self.elect(choice),
            ModelEvent::Commit => self.commit(),
            ModelEvent::AcceptLoss => {
                self.recover = self.status.as_ref().map(|genesis| genesis.incarnation.clone());
            }
            ModelEvent::Voters(choice) => self.voters = [1, 3, 5][usize::from(choice) % 3],
            ModelEvent::Scale(choice) if self.replicas.is_some() => self.scale(choice % 6),
            ModelEvent::RecreateGroup if self.published && self.all_in_latest_epoch() => {
                self.recreate_group()
            }
            ModelEvent::Create { .. }
            | ModelEvent::Scale(_)
            | ModelEvent::RecreateGroup
            | ModelEvent::Observe(_)
            | ModelEvent::Act { .. } => return,
        }
        self.changes += 1;
    }

    /// Whether all pods are in the latest epoch. Otherwise an administrator would have to choose one.
    fn all_in_latest_epoch(&self) -> bool {
        let mut known = self.pods.values().filter_map(|agent| agent.genesis.as_ref());
        known.all(|known| self.epochs.last().is_none_or(|last| last == known))
    }

    fn recreate_group(&mut self) {
        self.status = None;
        self.start_requests = 0;
        self.version += 1;
        self.lost = None;
        self.recover = None;
        self.surveyed = None;
        self.committed = None;
        self.epoch_ending = false;
        self.recorded_of = None;
        self.recorded.clear();
    }

    pub(super) fn update_agent(&mut self, choice: u8, change: impl Fn(&mut Agent)) {
        if let Some(agent) = self.name(choice).and_then(|name| self.pods.get_mut(&name)) {
            change(agent);
        }
    }

    pub(super) fn create(&mut self, zone: u8, name: u8) {
        self.last_id += 1;
        // Some pods reuse an earlier name, as in a StatefulSet.
        let name = match self.replicas {
            Some(size) if name % 6 >= size => return,
            Some(_) => format!("set-{}", name % 6),
            None if name < 4 => format!("set-{name}"),
            None => format!("pod-{}", self.last_id),
        };
        self.create_named(zone, name);
    }

    pub(super) fn voter_set() -> VoterSet {
        VoterSet::of("policy")
    }

    /// Gives the voters' StatefulSet the pods that the operator wants.
    pub(super) fn scale_voters(&mut self) {
        let count = self.facts().facts.voter_pods;
        for (name, agent) in &mut self.pods {
            agent.terminating |= Self::voter_set().ordinal(name).is_some_and(|ordinal| ordinal >= count);
        }
        for ordinal in 0..count {
            self.last_id += 1;
            self.create_named(u8::try_from(ordinal).unwrap(), Self::voter_set().pod(ordinal));
        }
    }

    fn create_named(&mut self, zone: u8, name: String) {
        if let Some(disk) = self.disks.remove(&name) {
            let zone = zone % 3;
            let terminating = false;
            let open = false;
            let released = false;
            self.pods.insert(
                name,
                Agent { zone, terminating, open, released, unresponsive: false, partitioned: false, ..disk },
            );
            return;
        }
        let agent = Agent { id: MemberId(self.last_id), zone: zone % 3, ..Agent::default() };
        self.pods.entry(name).or_insert(agent);
    }

    pub(super) fn facts(&mut self) -> Observation {
        self.observations += 1;
        let is_unavailable = |pod: &&String| self.pods.get(*pod).is_none_or(|agent| agent.terminating);
        let members = || self.recorded.iter().map(|member| &member.pod);
        let claims = members().filter(is_unavailable).filter_map(|pod| self.claim(pod)).collect();
        let wanted = members().chain(self.pods.keys()).filter(|pod| self.wants(pod)).cloned().collect();
        let pods = self.pods.iter().map(|(name, agent)| Pod {
            name: name.clone(),
            place: Some(place(name, agent)),
            ending: agent.terminating,
            begun: true,
            elder: true,
            open: agent.open,
            claim: self.claim(name),
            answer: (!agent.unresponsive).then(|| self.member_state(name, agent)),
        });
        let mut facts = Facts {
            name: GroupName { namespace: "shop".into(), name: "policy".into() },
            voters: self.voters,
            election_timeout: Duration::from_secs(1),
            durability: if self.published { Durability::Published } else { Durability::Quorum },
            genesis: self.status.clone(),
            asked: self.start_requests > 0,
            ending: self.epoch_ending,
            remembered: self.recorded.clone(),
            remembered_of: self.recorded_of.clone(),
            claims,
            wanted,
            committed: self.committed,
            recover: self.recover.clone(),
            lost: self.lost,
            published_once: self.published,
            surveyed: self.surveyed(),
            decisions: self.published.then(|| self.decisions()),
            pods: pods.collect(),
            fresh: Incarnation(format!("history-{}", self.observations)),
            voter_set: Self::voter_set(),
            ..Facts::default()
        };
        let circumstances = Circumstances {
            is_recorded: self.is_dedicated,
            is_ephemeral: self.log_level.is_none(),
            log_level: self.log_level,
            ..Circumstances::default()
        };
        voters::decide(&mut facts, &circumstances);
        self.is_dedicated |= facts.voting == Voting::Dedicated;
        Observation { facts, version: self.version, changes: self.changes }
    }

    fn surveyed(&self) -> Option<Surveyed> {
        let (epoch, surveyed) = self.surveyed.as_ref()?;
        (self.status.as_ref()?.incarnation == *epoch).then_some(*surveyed)
    }

    fn decisions(&self) -> DecisionsTopic {
        let found = self.topic.as_ref().map_or(Found::Nothing, |(epoch, last)| Found::Log {
            genesis: Genesis { first: MemberId::UNKNOWN, ..epoch.clone() },
            last: epoch.position(*last),
        });
        DecisionsTopic { topic: "d".into(), found: Some(found), due: false, why: None }
    }

    pub(super) fn member_state(&self, name: &str, agent: &Agent) -> Member {
        let is_leader = self.leader == Some(agent.id);
        let is_voter = |membership: &Membership| membership.voters.iter().flatten().any(|id| *id == agent.id);
        let role = match &agent.membership {
            _ if is_leader => Role::Leader,
            None => Role::Outside,
            Some(membership) if is_voter(membership) => Role::Follower,
            Some(membership) if membership.members.contains_key(&agent.id) => Role::Learner,
            Some(_) => Role::Outside,
        };
        let others = self.membership.iter().flat_map(|membership| membership.members.keys());
        let other = |id: &MemberId| Other {
            matched: Some(self.last_index(*id)),
            seen_ms: Some(if self.is_reachable(*id) { 10 } else { 60_000 }),
        };
        let quorum = self.has_joint_quorum(&self.voter_sets(), |id| self.is_reachable(id));
        Member {
            level: decree_wire::PROTOCOL_LEVEL,
            id: agent.id,
            pod: name.to_owned(),
            genesis: agent.genesis.clone(),
            role,
            term: self.term,
            leader: self.leader,
            last: agent.last,
            last_term: agent.last.map(|_| 1),
            held: agent.held,
            restores: None,
            let_go: agent.released,
            timings: None,
            places: BTreeMap::new(),
            committed: agent.last.map(|last| last.min(self.commit_index)),
            membership: if is_leader { self.membership.clone() } else { agent.membership.clone() },
            leads: is_leader.then(|| Leads {
                quorum_seen_ms: Some(if quorum { 10 } else { 60_000 }),
                others: others.map(|id| (*id, other(id))).collect(),
            }),
            skips: Default::default(),
            cannot_lead: None,
        }
    }

    /// Executes the plan for a snapshot that may be stale.
    pub(super) fn act(&mut self, observation: &Observation, joint: bool) -> Plan {
        let Observation { facts, version, changes } = observation;
        let plan = plan(facts);
        let fresh = *changes == self.changes && *version == self.version;
        for name in &plan.opens {
            if let Some(agent) = self.pods.get_mut(name) {
                agent.open = true;
            }
        }
        for name in &plan.joins {
            if let Some(agent) = self.pods.get_mut(name).filter(|agent| agent.genesis.is_none()) {
                agent.genesis = facts.genesis.clone();
            }
        }
        for name in &plan.let_go {
            // A later pod with the same name must not be released.
            if let Some(agent) = self.pods.get_mut(name).filter(|agent| agent.terminating) {
                agent.released = true;
            }
        }
        for name in &plan.renews {
            self.reset_member(name, facts.genesis.as_ref().unwrap());
        }
        match &plan.step {
            None => return plan,
            Some(Step::Remember { genesis, lost }) => {
                if *version == self.version {
                    self.record_genesis(genesis, *lost);
                }
            }
            Some(Step::Hold { pods }) => {
                for (name, epoch) in pods {
                    self.hold(name, epoch);
                }
            }
            Some(Step::Recover { pod, genesis, .. }) => {
                if *version == self.version {
                    self.start_requests += 1;
                    self.version += 1;
                    match self.pods.get(pod) {
                        Some(_) if joint => {}
                        Some(_) => self.recover(pod, genesis),
                        None if self.start_requests == 1 => {
                            self.start_requests = 0;
                            self.version += 1;
                        }
                        None => {}
                    }
                }
            }
            Some(step @ Step::Find { .. }) => {
                panic!("{step:?} was planned although the topic's content is known")
            }
            Some(Step::Resume { genesis, last }) => {
                if *version == self.version {
                    let unknown =
                        self.status.as_ref().is_some_and(|status| status.first == MemberId::UNKNOWN);
                    assert!(
                        self.start_requests == 0 || unknown,
                        "an epoch that may have started must not be replaced"
                    );
                    self.status = Some(genesis.clone());
                    self.start_requests = 1;
                    self.version += 1;
                    self.committed = last.or(self.committed);
                }
            }
            Some(Step::Survey { genesis, .. }) => {
                assert!(self.published, "only a publishing group surveys its topic");
                if *version == self.version {
                    self.epoch_ending = true;
                    self.version += 1;
                    self.survey(genesis);
                }
            }
            Some(Step::Restore { pod, genesis, .. }) => {
                if *version == self.version {
                    self.start_requests += 1;
                    self.version += 1;
                    match self.pods.get(pod) {
                        Some(_) if joint => {}
                        Some(_) => self.restore(pod, genesis),
                        None if self.start_requests == 1 => {
                            self.start_requests = 0;
                            self.version += 1;
                        }
                        None => {}
                    }
                }
            }
            Some(Step::Initialize { pod, genesis, place }) => {
                if *version == self.version {
                    self.start_requests += 1;
                    self.version += 1;
                    match self.pods.get(pod) {
                        // The operator crashed before it sent the request.
                        Some(_) if joint => {}
                        Some(_) => self.initialize(pod, genesis, place),
                        // Neither this request nor an earlier one was sent.
                        None if self.start_requests == 1 => {
                            self.start_requests = 0;
                            self.version += 1;
                        }
                        None => {}
                    }
                }
            }
            Some(Step::Lead { pod, order: request }) => {
                if let LeaderRequest::Remove { id, .. } = request {
                    let loses_vote = fresh && self.will_return(*id);
                    assert!(!loses_vote, "{id} returns with its disk, but loses its vote");
                }
                let done = self.execute_request(pod, request, facts.voters, joint);
                assert!(done || !fresh, "{request:?} was planned but could not be executed");
            }
        }
        self.changes += 1;
        plan
    }

    fn record_genesis(&mut self, genesis: &Genesis, lost: Option<Lost>) {
        let ended = self.status.as_ref().is_some_and(|status| self.is_fenced(&status.incarnation));
        if lost.is_some() {
            assert!(self.has_lost_quorum() || ended, "an epoch that can continue is never replaced");
        } else if !ended {
            let known = self.epochs.last().is_none_or(|last| last == genesis);
            assert!(known, "a genesis that may have started is never replaced");
            assert_eq!(self.start_requests, 0);
        }
        self.status = Some(genesis.clone());
        self.start_requests = 0;
        self.version += 1;
        self.lost = lost;
        self.epoch_ending = false;
    }

    pub(super) fn record_members(&mut self) {
        if self.leader.is_none() {
            return;
        }
        let Some(membership) = &self.membership else { return };
        let is_voter = |id: &MemberId| membership.voters.iter().flatten().any(|voter| voter == id);
        let members = membership.members.iter();
        self.recorded = members
            .map(|(id, place)| RecordedMember {
                id: *id,
                pod: place.pod.clone(),
                votes: is_voter(id),
                claim: self.claim(&place.pod),
            })
            .collect();
        self.recorded_of = self.epoch.clone();
    }

    /// Clears all faults and runs the group and one operator until they converge.
    pub(super) fn converge(&mut self) -> Plan {
        for agent in self.pods.values_mut() {
            agent.unresponsive = false;
            agent.partitioned = false;
        }
        for name in self.pods.keys().cloned().collect::<Vec<_>>() {
            if self.pods[&name].terminating {
                self.remove_pod(&name);
            }
        }
        self.recreate_pods();
        // A leader without a quorum soon steps down.
        let quorum = self.has_joint_quorum(&self.voter_sets(), |id| self.is_reachable(id));
        self.leader = self.leader.filter(|leader| quorum && self.is_reachable(*leader));
        for _ in 0..200 {
            self.elect(0);
            for choice in 0..16 {
                self.advance(choice);
            }
            let observation = self.facts();
            let plan = self.act(&observation, false);
            self.record_members();
            let is_idle = plan.opens.is_empty() && plan.joins.is_empty() && plan.renews.is_empty();
            if plan.step.is_none() && is_idle {
                return plan;
            }
        }
        panic!("the operator does not converge: {:?}", plan(&self.facts().facts).step);
    }
}

pub(super) fn place(name: &str, agent: &Agent) -> Place {
    Place {
        pod: name.to_owned(),
        address: format!("10.0.0.{}:7073", agent.id.0),
        zone: format!("node-{}", agent.zone),
    }
}
