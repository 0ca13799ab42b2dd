//! The model's state: pods, the events that affect them, and what operators observe and do.

use std::collections::BTreeMap;
use std::time::Duration;

use decree_wire::group::{Durability, Genesis, MemberId};
use decree_wire::member::{Found, Leads, Member, Membership, Other, Place, Role, Surveyed};
use decree_wire::position::{Incarnation, Position};

use crate::backend::raft::facts::{DecisionsTopic, Facts, Lost, Pod, RecordedMember};
use crate::backend::raft::name::GroupName;
use crate::backend::raft::plan::plan;
use crate::backend::raft::step::{LeaderRequest, Plan, Step};
use crate::backend::raft::view::quorum;

/// An event in the model. Numeric arguments select among the available candidates.
#[derive(Clone, Copy, Debug)]
pub(super) enum ModelEvent {
    Create {
        zone: u8,
        name: u8,
    },
    Delete(u8),
    Gone(u8),
    Deaf(u8),
    Cut(u8),
    Heal(u8),
    Propose(u16),
    Advance(u8),
    Elect(u8),
    Agree,
    Voters(u8),
    /// Scales the StatefulSet.
    Scale(u8),
    Look(bool),
    Act {
        operator: bool,
        joint: bool,
    },
    /// An administrator accepts the loss of the epoch in the status. The annotation is never removed.
    Accept,
    /// The ConsensusGroup is deleted and re-created.
    Again,
}

#[derive(Clone, Debug)]
pub(super) struct Agent {
    pub(super) id: MemberId,
    pub(super) zone: u8,
    pub(super) ending: bool,
    pub(super) deaf: bool,
    pub(super) cut: bool,
    pub(super) open: bool,
    pub(super) held: bool,
    pub(super) let_go: bool,
    pub(super) genesis: Option<Genesis>,
    pub(super) last: Option<u64>,
    pub(super) knows: Option<Membership>,
}

#[derive(Default)]
pub(super) struct World {
    pub(super) voters: usize,
    pub(super) drawn: u64,
    pub(super) looked: u64,
    pub(super) changes: u64,
    pub(super) status: Option<Genesis>,
    /// The accepted loss of the previous epoch.
    pub(super) lost: Option<Lost>,
    /// How many times the first member was asked to start.
    pub(super) asked: u64,
    pub(super) version: u64,
    pub(super) remembered: Vec<RecordedMember>,
    pub(super) remembered_of: Option<Incarnation>,
    /// The recover annotation.
    pub(super) recover: Option<Incarnation>,
    /// The epoch that the following fields describe.
    pub(super) life: Option<Incarnation>,
    pub(super) pods: BTreeMap<String, Agent>,
    /// The replica count of a StatefulSet with a volume per pod, or `None` if disks are ephemeral.
    pub(super) set: Option<u8>,
    /// The contents of the volumes whose pods do not exist.
    pub(super) disks: BTreeMap<String, Agent>,
    pub(super) begun: Vec<Genesis>,
    pub(super) leader: Option<MemberId>,
    pub(super) term: u64,
    pub(super) membership: Option<Membership>,
    /// The previous, committed membership.
    pub(super) before: Option<Membership>,
    pub(super) head: u64,
    pub(super) certain: u64,
    /// Entries are acknowledged only after they are on the decisions topic.
    pub(super) published: bool,
    /// The last epoch that wrote to the topic, and its last index.
    pub(super) topic: Option<(Genesis, u64)>,
    /// The epoch that is fenced on the topic.
    pub(super) fenced: Option<Incarnation>,
    /// `status.genesis.ending`.
    pub(super) ending: bool,
    /// The operators' cached survey of the fenced epoch.
    pub(super) surveyed: Option<(Incarnation, Surveyed)>,
    /// `status.committed` of a re-created group.
    pub(super) committed: Option<Position>,
}

/// An operator's snapshot: the facts, the status version and the number of changes so far.
pub(super) type Seen = (Facts, u64, u64);

impl World {
    pub(super) fn name(&self, of: u8) -> Option<String> {
        let names: Vec<_> = self.pods.keys().collect();
        (!names.is_empty()).then(|| names[usize::from(of) % names.len()].clone())
    }

    pub(super) fn agent(&self, id: MemberId) -> Option<(&String, &Agent)> {
        self.pods.iter().find(|(_, agent)| agent.id == id)
    }

    pub(super) fn lives(&self, id: MemberId) -> bool {
        self.agent(id).is_some_and(|(_, agent)| !agent.cut && self.takes_part(agent))
    }

    /// Whether the agent participates in the current epoch.
    pub(super) fn takes_part(&self, agent: &Agent) -> bool {
        self.life.is_some() && !agent.held && agent.is_of(self.life.as_ref())
    }

    pub(super) fn sets(&self) -> Vec<Vec<MemberId>> {
        self.membership.as_ref().map(|membership| membership.voters.clone()).unwrap_or_default()
    }

    pub(super) fn has(&self, id: MemberId) -> u64 {
        let part = self.agent(id).filter(|(_, agent)| self.takes_part(agent));
        part.and_then(|(_, agent)| agent.last).unwrap_or(0)
    }

    pub(super) fn each_set(&self, sets: &[Vec<MemberId>], of: impl Fn(MemberId) -> bool) -> bool {
        sets.iter().all(|set| set.iter().filter(|id| of(**id)).count() >= quorum(set.len()))
    }

    pub(super) fn happens(&mut self, what: ModelEvent) {
        let pods = self.pods.len();
        match what {
            ModelEvent::Create { zone, name } if pods < 8 => self.create(zone, name),
            ModelEvent::Delete(of) => self.of(of, |agent| agent.ending = true),
            ModelEvent::Gone(of) => {
                if let Some(name) = self.name(of) {
                    self.gone(&name);
                }
            }
            ModelEvent::Deaf(of) => self.of(of, |agent| agent.deaf = true),
            ModelEvent::Cut(of) => {
                self.of(of, |agent| agent.cut = true);
                self.leader = self.leader.filter(|leader| self.lives(*leader));
            }
            ModelEvent::Heal(of) => self.of(of, |agent| (agent.deaf, agent.cut) = (false, false)),
            ModelEvent::Propose(many) => self.propose(u64::from(many)),
            ModelEvent::Advance(of) => self.advance(of),
            ModelEvent::Elect(of) => self.elect(of),
            ModelEvent::Agree => self.agree(),
            ModelEvent::Accept => {
                self.recover = self.status.as_ref().map(|genesis| genesis.incarnation.clone());
            }
            ModelEvent::Voters(of) => self.voters = [1, 3, 5][usize::from(of) % 3],
            ModelEvent::Scale(of) if self.set.is_some() => self.scale(of % 6),
            ModelEvent::Again if self.published && self.knows_no_life_before() => self.again(),
            ModelEvent::Create { .. }
            | ModelEvent::Scale(_)
            | ModelEvent::Again
            | ModelEvent::Look(_)
            | ModelEvent::Act { .. } => return,
        }
        self.changes += 1;
    }

    /// Whether all pods are in the latest epoch. Otherwise an administrator would have to choose one.
    fn knows_no_life_before(&self) -> bool {
        let mut known = self.pods.values().filter_map(|agent| agent.genesis.as_ref());
        known.all(|known| self.begun.last().is_none_or(|last| last == known))
    }

    fn again(&mut self) {
        (self.status, self.asked, self.version) = (None, 0, self.version + 1);
        (self.lost, self.recover, self.surveyed, self.committed) = (None, None, None, None);
        (self.ending, self.remembered_of) = (false, None);
        self.remembered.clear();
    }

    pub(super) fn of(&mut self, of: u8, change: impl Fn(&mut Agent)) {
        if let Some(agent) = self.name(of).and_then(|name| self.pods.get_mut(&name)) {
            change(agent);
        }
    }

    pub(super) fn create(&mut self, zone: u8, name: u8) {
        self.drawn += 1;
        // Some pods reuse an earlier name, as in a StatefulSet.
        let name = match self.set {
            Some(size) if name % 6 >= size => return,
            Some(_) => format!("set-{}", name % 6),
            None if name < 4 => format!("set-{name}"),
            None => format!("pod-{}", self.drawn),
        };
        if let Some(disk) = self.disks.remove(&name) {
            let (zone, ending, open, let_go) = (zone % 3, false, false, false);
            self.pods.insert(name, Agent { zone, ending, open, let_go, deaf: false, cut: false, ..disk });
            return;
        }
        let agent = Agent {
            id: MemberId(self.drawn),
            zone: zone % 3,
            ending: false,
            deaf: false,
            cut: false,
            open: false,
            held: false,
            let_go: false,
            genesis: None,
            last: None,
            knows: None,
        };
        self.pods.entry(name).or_insert(agent);
    }

    pub(super) fn facts(&mut self) -> Seen {
        self.looked += 1;
        let waits = |pod: &&String| self.pods.get(*pod).is_none_or(|agent| agent.ending);
        let members = || self.remembered.iter().map(|member| &member.pod);
        let claims = members().filter(waits).filter_map(|pod| self.claim(pod)).collect();
        let wanted = members().chain(self.pods.keys()).filter(|pod| self.wants(pod)).cloned().collect();
        let pods = self.pods.iter().map(|(name, agent)| Pod {
            name: name.clone(),
            place: Some(place(name, agent)),
            ending: agent.ending,
            begun: true,
            elder: true,
            open: agent.open,
            claim: self.claim(name),
            answer: (!agent.deaf).then(|| self.answer(name, agent)),
        });
        let facts = Facts {
            name: GroupName { namespace: "shop".into(), name: "policy".into() },
            voters: self.voters,
            election_timeout: Duration::from_secs(1),
            durability: if self.published { Durability::Published } else { Durability::Quorum },
            genesis: self.status.clone(),
            asked: self.asked > 0,
            ending: self.ending,
            remembered: self.remembered.clone(),
            remembered_of: self.remembered_of.clone(),
            claims,
            wanted,
            committed: self.committed,
            heard: None,
            seen: None,
            dealt: None,
            recover: self.recover.clone(),
            lost: self.lost,
            published_once: self.published,
            archive: Default::default(),
            surveyed: self.surveyed(),
            unread: false,
            decisions: self.published.then(|| self.decisions()),
            pods: pods.collect(),
            fresh: Incarnation(format!("history-{}", self.looked)),
        };
        (facts, self.version, self.changes)
    }

    fn surveyed(&self) -> Option<Surveyed> {
        let (of, surveyed) = self.surveyed.as_ref()?;
        (self.status.as_ref()?.incarnation == *of).then_some(*surveyed)
    }

    fn decisions(&self) -> DecisionsTopic {
        let found = self.topic.as_ref().map_or(Found::Nothing, |(life, last)| Found::Log {
            genesis: Genesis { first: MemberId::NOBODY, ..life.clone() },
            last: life.position(*last),
        });
        DecisionsTopic { topic: "d".into(), found: Some(found), due: false, why: None }
    }

    pub(super) fn answer(&self, name: &str, agent: &Agent) -> Member {
        let leads = self.leader == Some(agent.id);
        let votes = |membership: &Membership| membership.voters.iter().flatten().any(|id| *id == agent.id);
        let role = match &agent.knows {
            _ if leads => Role::Leader,
            None => Role::Outside,
            Some(membership) if votes(membership) => Role::Follower,
            Some(membership) if membership.members.contains_key(&agent.id) => Role::Learner,
            Some(_) => Role::Outside,
        };
        let others = self.membership.iter().flat_map(|membership| membership.members.keys());
        let other = |id: &MemberId| Other {
            matched: Some(self.has(*id)),
            seen_ms: Some(if self.lives(*id) { 10 } else { 60_000 }),
        };
        let quorum = self.each_set(&self.sets(), |id| self.lives(id));
        Member {
            level: 1,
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
            let_go: Some(agent.let_go),
            timings: None,
            places: BTreeMap::new(),
            committed: agent.last.map(|last| last.min(self.certain)),
            membership: if leads { self.membership.clone() } else { agent.knows.clone() },
            leads: leads.then(|| Leads {
                quorum_seen_ms: Some(if quorum { 10 } else { 60_000 }),
                others: others.map(|id| (*id, other(id))).collect(),
            }),
        }
    }

    /// Executes the plan for a snapshot that may be stale.
    pub(super) fn act(&mut self, (facts, version, changes): &Seen, joint: bool) -> Plan {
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
            if let Some(agent) = self.pods.get_mut(name).filter(|agent| agent.ending) {
                agent.let_go = true;
            }
        }
        for name in &plan.renews {
            self.renew(name, facts.genesis.as_ref().unwrap());
        }
        match &plan.step {
            None => return plan,
            Some(Step::Remember { genesis, lost }) => {
                if *version == self.version {
                    self.decide(genesis, *lost);
                }
            }
            Some(Step::Hold { pods }) => {
                for (name, of) in pods {
                    self.hold(name, of);
                }
            }
            Some(Step::Recover { pod, genesis, .. }) => {
                if *version == self.version {
                    (self.asked, self.version) = (self.asked + 1, self.version + 1);
                    match self.pods.get(pod) {
                        Some(_) if joint => {}
                        Some(_) => self.recover(pod, genesis),
                        None if self.asked == 1 => (self.asked, self.version) = (0, self.version + 1),
                        None => {}
                    }
                }
            }
            Some(step @ Step::Find { .. }) => panic!("{step:?}, and it is known what stands there"),
            Some(Step::Resume { genesis, last }) => {
                if *version == self.version {
                    let unknown = self.status.as_ref().is_some_and(|status| status.first == MemberId::NOBODY);
                    assert!(self.asked == 0 || unknown, "a group that may have begun is another one");
                    (self.status, self.asked, self.version) = (Some(genesis.clone()), 1, self.version + 1);
                    self.committed = last.or(self.committed);
                }
            }
            Some(Step::Survey { genesis, .. }) => {
                assert!(self.published, "there is something to look at");
                if *version == self.version {
                    (self.ending, self.version) = (true, self.version + 1);
                    self.survey(genesis);
                }
            }
            Some(Step::Restore { pod, genesis, .. }) => {
                if *version == self.version {
                    (self.asked, self.version) = (self.asked + 1, self.version + 1);
                    match self.pods.get(pod) {
                        Some(_) if joint => {}
                        Some(_) => self.restore(pod, genesis),
                        None if self.asked == 1 => (self.asked, self.version) = (0, self.version + 1),
                        None => {}
                    }
                }
            }
            Some(Step::Initialize { pod, genesis, place }) => {
                if *version == self.version {
                    (self.asked, self.version) = (self.asked + 1, self.version + 1);
                    match self.pods.get(pod) {
                        // The operator crashed before it sent the request.
                        Some(_) if joint => {}
                        Some(_) => self.initialize(pod, genesis, place),
                        // Neither this request nor an earlier one was sent.
                        None if self.asked == 1 => (self.asked, self.version) = (0, self.version + 1),
                        None => {}
                    }
                }
            }
            Some(Step::Lead { pod, order }) => {
                if let LeaderRequest::Remove { id, .. } = order {
                    let loses = fresh && self.returns(*id);
                    assert!(!loses, "{id} comes back with its disk, and loses its vote");
                }
                let done = self.lead(pod, order, facts.voters, joint);
                assert!(done || !fresh, "{order:?} was asked for and could not be done");
            }
        }
        self.changes += 1;
        plan
    }

    fn decide(&mut self, genesis: &Genesis, lost: Option<Lost>) {
        let ended = self.status.as_ref().is_some_and(|status| self.is_fenced(&status.incarnation));
        if lost.is_some() {
            assert!(self.is_over() || ended, "a life that can go on is never replaced");
        } else if !ended {
            let known = self.begun.last().is_none_or(|last| last == genesis);
            assert!(known, "a genesis that may have begun is never replaced");
            assert_eq!(self.asked, 0);
        }
        (self.status, self.asked, self.version) = (Some(genesis.clone()), 0, self.version + 1);
        (self.lost, self.ending) = (lost, false);
    }

    pub(super) fn remember(&mut self) {
        let Some(membership) = self.membership.as_ref().filter(|_| self.leader.is_some()) else { return };
        let votes = |id: &MemberId| membership.voters.iter().flatten().any(|voter| voter == id);
        let members = membership.members.iter();
        self.remembered = members
            .map(|(id, place)| RecordedMember {
                id: *id,
                pod: place.pod.clone(),
                votes: votes(id),
                claim: self.claim(&place.pod),
            })
            .collect();
        self.remembered_of = self.life.clone();
    }

    /// Clears all faults and runs the group and one operator until they converge.
    pub(super) fn rests(&mut self) -> Plan {
        for agent in self.pods.values_mut() {
            (agent.deaf, agent.cut) = (false, false);
        }
        for name in self.pods.keys().cloned().collect::<Vec<_>>() {
            if self.pods[&name].ending {
                self.gone(&name);
            }
        }
        self.return_all();
        // A leader without a quorum soon steps down.
        let quorum = self.each_set(&self.sets(), |id| self.lives(id));
        self.leader = self.leader.filter(|leader| quorum && self.lives(*leader));
        for _ in 0..200 {
            self.elect(0);
            for of in 0..8 {
                self.advance(of);
            }
            let seen = self.facts();
            let plan = self.act(&seen, false);
            self.remember();
            let rests = plan.opens.is_empty() && plan.joins.is_empty() && plan.renews.is_empty();
            if plan.step.is_none() && rests {
                return plan;
            }
        }
        panic!("the operator does not converge: {:?}", plan(&self.facts().0).step);
    }
}

pub(super) fn place(name: &str, agent: &Agent) -> Place {
    Place {
        pod: name.to_owned(),
        address: format!("10.0.0.{}:7073", agent.id.0),
        zone: format!("node-{}", agent.zone),
    }
}
