//! A timeout-based failure detector for one engine's agents. No I/O: the caller passes the time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use decree_wire::heartbeat::{CallsFor, Heartbeat, State, Trouble, Withheld, reason};
use decree_wire::rollout::{Role, RolloutReport};

use super::digests::{Agreement, History, compare, compare_responses, outvoted};
use super::lag_window::{LagWindow, SustainedLag};

/// A trouble is reported only after it has lasted this long. Every pod has transient ones at startup.
const MIN_TROUBLE_DURATION: Duration = Duration::from_secs(5);

/// A pod that is expected to send heartbeats.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpectedPod {
    /// The pod's UID.
    pub uid: String,
    /// The pod's name.
    pub pod: String,
    /// The class according to the pod's metadata.
    pub class: String,
    /// The application's image as reported by the node. Digests are not compared across images, whose
    /// responses may differ.
    pub image: Option<String>,
    /// Whether the sidecar container is running. No heartbeats are expected before that.
    pub runs: bool,
}

/// Tracks the heartbeats of one engine's agents.
#[derive(Clone, Debug, Default)]
pub(crate) struct Detector {
    timeout: Duration,
    /// The lag above which agents are watched for a sustained lag, if they are.
    max_lag: Option<Duration>,
    /// Start of the current period in which heartbeats from any agent arrived without a gap.
    receiving_since: Option<Instant>,
    last_any: Option<Instant>,
    agents: BTreeMap<String, Agent>,
    /// The first divergence seen in each class. Kept while all pods involved exist, or until the digests are reset.
    diverged: BTreeMap<String, Divergence>,
    /// The last heartbeat of the removed agent that had the highest position.
    departed: Option<Heartbeat>,
}

#[derive(Clone, Debug)]
struct Agent {
    expected: ExpectedPod,
    /// When the sidecar was first seen running.
    running_since: Option<Instant>,
    last: Option<(Instant, Heartbeat)>,
    digests: History,
    /// When each current trouble was first reported, by reason.
    troubled_since: BTreeMap<String, Instant>,
    /// When the heartbeat source changed, if the agent was suspect then and has sent nothing since.
    suspected: Option<Instant>,
    lag: LagWindow,
}

/// The detector's assessment of an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Liveness {
    /// Its last heartbeat is within the timeout.
    Live,
    /// It timed out while heartbeats from other agents kept arriving.
    Suspect,
    /// No agent's heartbeats are arriving, or this agent's are not due yet.
    Unknown,
}

/// The current state of one agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgentView {
    /// The pod's name.
    pub pod: String,
    /// The agent's class.
    pub class: String,
    /// Whether the agent is sending heartbeats.
    pub liveness: Liveness,
    /// The last heartbeat, regardless of its age.
    pub heartbeat: Option<Heartbeat>,
    /// Troubles that have persisted long enough to report.
    pub lasting: Vec<Trouble>,
}

impl AgentView {
    /// `Some` if the agent is halted, with the trouble that halted it if it reported one.
    pub fn halted(&self) -> Option<Option<&Trouble>> {
        let heartbeat = self.heartbeat.as_ref().filter(|heartbeat| heartbeat.state == State::Halted)?;
        Some(heartbeat.troubles.iter().find(|trouble| trouble.reason != reason::PROCESSOR))
    }

    /// Whether the agent has halted because its replay differs from the history. So would its replacement.
    pub(crate) fn has_history_mismatch(&self) -> bool {
        self.halted().flatten().is_some_and(|trouble| trouble.reason == reason::HISTORY_MISMATCH)
    }

    pub(crate) fn rollout(&self) -> Option<&RolloutReport> {
        self.heartbeat.as_ref()?.rollout.as_deref()
    }

    /// Whether the agent applies commands for its class, as far as is known.
    pub(crate) fn is_active(&self) -> bool {
        self.heartbeat.as_ref().is_none_or(Heartbeat::is_active)
    }

    /// Whether the agent is neither active nor taking over. Any state that its application has will be discarded.
    pub(crate) fn is_idle(&self) -> bool {
        self.rollout().is_some_and(|report| matches!(report.role, Role::Standby | Role::Retired))
    }

    /// Whether the agent is live, refuses writes and has all earlier ones in the log.
    pub(crate) fn has_stopped_writes(&self) -> bool {
        let mut troubles = self.heartbeat.iter().flat_map(|heartbeat| &heartbeat.troubles);
        self.liveness == Liveness::Live && troubles.any(|trouble| trouble.reason == reason::WRITES_STOPPED)
    }
}

/// The current state of an engine's agents.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct View {
    /// Agents by pod UID.
    pub agents: BTreeMap<String, AgentView>,
    /// The group's dedicated voters by pod UID. Only their levels and troubles mean anything.
    pub voters: BTreeMap<String, AgentView>,
    /// The digest comparison for each class.
    pub agreement: BTreeMap<String, Agreement>,
    /// For agents that never sent a heartbeat, how long this process has been waiting for one, by pod UID.
    pub unheard: BTreeMap<String, Duration>,
    /// The last heartbeat of the removed agent that had the highest position. Covers only this process's
    /// lifetime.
    pub departed: Option<Heartbeat>,
    /// Live agents whose lag stays above `maxLag` and is not shrinking, by pod UID.
    pub lagging: BTreeMap<String, SustainedLag>,
    /// The UIDs of agents whose digest or state differs from that of a majority of their class.
    pub outvoted: BTreeSet<String>,
}

/// The part of a [`View`] whose changes trigger an immediate status update.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    suspect: BTreeSet<String>,
    halted: BTreeMap<String, Option<Trouble>>,
    calls_for: BTreeMap<String, CallsFor>,
    withheld: BTreeMap<String, Withheld>,
    /// Agents whose heartbeats have their own producer, so that they can be given a broker quota.
    isolated: BTreeSet<String>,
    lagging: BTreeSet<String>,
    outvoted: BTreeSet<String>,
    /// Agents at a command that is overdue and may be skipped.
    refused: BTreeSet<String>,
    /// Agents that no longer keep the log from becoming read-only.
    writes_stopped: BTreeSet<String>,
    /// Classes that have a snapshot.
    snapshots: BTreeSet<String>,
    /// The protocol levels that agents report, which decide when the log's level can be raised.
    levels: BTreeSet<u32>,
    rollouts: BTreeMap<String, RolloutReport>,
    /// Each reported subscription, and whether it is full, is stalled and has had a refusal.
    subscriptions: BTreeSet<(String, [bool; 3])>,
    lasting: BTreeSet<(String, String)>,
    agreement: BTreeMap<String, Agreement>,
}

type PeerGroups<'a> = BTreeMap<(&'a String, &'a Option<String>, Option<u32>), Vec<(&'a str, &'a History)>>;

/// A divergence, remembered until one of its pods is removed.
#[derive(Clone, Debug)]
struct Divergence {
    /// Pod UIDs. Names would not do, because a StatefulSet reuses them.
    pods: BTreeSet<String>,
    found: Agreement,
    generation: u64,
}

impl Agent {
    /// Prefers the class in the heartbeat, because the pod may lack the label.
    fn class(&self) -> &String {
        self.last.as_ref().map_or(&self.expected.class, |(_, heartbeat)| &heartbeat.class)
    }

    fn activation(&self) -> Option<u32> {
        self.last.as_ref().map_or(Some(0), |(_, heartbeat)| activation(heartbeat))
    }

    /// Adds a heartbeat to the lag window. A gap longer than `timeout` or a sidecar restart empties it first.
    fn observe_lag(&mut self, heartbeat: &Heartbeat, max_lag: Duration, timeout: Duration, now: Instant) {
        if let Some((at, last)) = &self.last {
            if now.saturating_duration_since(*at) > timeout || heartbeat.sequence < last.sequence {
                self.lag = LagWindow::default();
            } else if heartbeat.sequence == last.sequence {
                return; // A leader relays the same heartbeat until a newer one arrives.
            }
        }
        self.lag.observe(heartbeat, max_lag, now);
    }
}

/// The activation in which an agent applies commands, if it does. Only agents of the same one are comparable.
fn activation(heartbeat: &Heartbeat) -> Option<u32> {
    heartbeat.is_active().then(|| heartbeat.rollout.as_ref().map_or(0, |report| report.active.number))
}

impl Detector {
    /// Creates a detector with no agents.
    pub(crate) fn new(interval: Duration, misses: u32) -> Self {
        let mut new = Self::default();
        new.configure(interval, misses);
        new
    }

    /// Sets the timeout to `misses` intervals, plus half an interval for transit time.
    pub(crate) fn configure(&mut self, interval: Duration, misses: u32) {
        self.timeout = interval * misses + interval / 2;
    }

    /// Sets the lag above which agents are watched. A change restarts their observation windows.
    pub(crate) fn set_max_lag(&mut self, max_lag: Option<Duration>) {
        if std::mem::replace(&mut self.max_lag, max_lag) != max_lag {
            for agent in self.agents.values_mut() {
                agent.lag = LagWindow::default();
            }
        }
    }

    /// Records a change of heartbeat source. The gap does not count against any agent, and suspect agents
    /// stay suspect.
    pub(crate) fn interrupt(&mut self, now: Instant) {
        for uid in self.view(now).summary().suspect {
            if let Some(agent) = self.agents.get_mut(&uid) {
                agent.suspected = Some(now);
            }
        }
        for agent in self.agents.values_mut() {
            agent.lag = LagWindow::default();
        }
        self.last_any = None;
    }

    /// Whether any agent's sidecar is running.
    pub(crate) fn expects_any(&self) -> bool {
        self.agents.values().any(|agent| agent.running_since.is_some())
    }

    /// Replaces the set of expected pods.
    pub(crate) fn expect(&mut self, pods: Vec<ExpectedPod>, now: Instant) {
        let mut previous = std::mem::take(&mut self.agents);
        for expected in pods {
            let known = previous.remove(&expected.uid);
            let running_since = known.as_ref().and_then(|agent| agent.running_since);
            let running_since = if expected.runs { running_since.or(Some(now)) } else { None };
            let agent = match known {
                Some(agent) => Agent { expected: expected.clone(), running_since, ..agent },
                None => Agent {
                    expected: expected.clone(),
                    running_since,
                    last: None,
                    digests: History::default(),
                    troubled_since: BTreeMap::new(),
                    suspected: None,
                    lag: LagWindow::default(),
                },
            };
            self.agents.insert(expected.uid, agent);
        }
        // An agent that never reported a position must not replace one that did.
        let last = previous.into_values().filter_map(|removed| removed.last);
        for (_, heartbeat) in last.filter(|(_, heartbeat)| heartbeat.position.is_some()) {
            let is_further = |other: &Heartbeat| {
                other.incarnation == heartbeat.incarnation && other.position >= heartbeat.position
            };
            if !self.departed.as_ref().is_some_and(is_further) {
                self.departed = Some(heartbeat);
            }
        }
        self.diverged.retain(|_, divergence| divergence.pods.iter().all(|uid| self.agents.contains_key(uid)));
    }

    /// Records a heartbeat received at `now`, which may be in the past. Ignores unknown pods, because other
    /// clients may write to the topic.
    pub(crate) fn record_heartbeat(&mut self, heartbeat: Heartbeat, now: Instant) {
        let Some(agent) = self.agents.get_mut(&heartbeat.uid) else { return };
        if agent.last.as_ref().is_some_and(|(last, _)| *last > now) {
            return;
        }
        // After a gap in all heartbeats, every agent's timeout restarts here.
        if self.last_any.is_none_or(|last| now.saturating_duration_since(last) > self.timeout) {
            self.receiving_since = Some(now);
        }
        self.last_any = self.last_any.max(Some(now));
        if let Some(max_lag) = self.max_lag {
            agent.observe_lag(&heartbeat, max_lag, self.timeout, now);
        }
        let (before, after) = (agent.activation(), activation(&heartbeat));
        if before != after {
            agent.digests = History::default();
        }
        if heartbeat.is_active() {
            agent.digests.record_heartbeat(&heartbeat);
        }
        // In a resync, an agent can go from one activation to the next between two heartbeats.
        let is_retired = heartbeat.rollout.as_ref().is_some_and(|report| report.role == Role::Retired);
        if is_retired || before.is_some() && after > before {
            self.diverged.retain(|_, divergence| !divergence.pods.contains(&heartbeat.uid));
        }
        agent.troubled_since.retain(|reason, _| heartbeat.troubles.iter().any(|t| t.reason == *reason));
        for trouble in &heartbeat.troubles {
            agent.troubled_since.entry(trouble.reason.clone()).or_insert(now);
        }
        let uid = heartbeat.uid.clone();
        agent.last = Some((now, heartbeat));
        // A leader also relays a dead agent's last heartbeat, so only a newer one clears suspicion.
        agent.suspected = agent.suspected.filter(|since| now <= *since);
        self.detect_divergence(&uid);
    }

    /// Compares an agent's newest heartbeat with the reports of its peers. Nothing else can reveal a new divergence.
    fn detect_divergence(&mut self, uid: &str) {
        let Some(agent) = self.agents.get(uid) else { return };
        let Some((_, heartbeat)) = &agent.last else { return };
        let class = &heartbeat.class;
        let generation = heartbeat.comparison.generation;
        let of_class = || self.agents.iter().filter(|(_, other)| other.class() == class);
        if of_class().any(|(_, other)| other.digests.generation() > generation) {
            return;
        }
        self.diverged
            .retain(|other_class, divergence| other_class != class || divergence.generation >= generation);
        let peers = of_class().filter(|(_, other)| {
            other.expected.image == agent.expected.image && other.activation() == agent.activation()
        });
        let peers: Vec<_> = peers.map(|(_, peer)| (peer.expected.pod.as_str(), &peer.digests)).collect();
        let conflicts = peers.iter().any(|(_, history)| history.contradicts_heartbeat(heartbeat));
        let hashes = conflicts.then(|| compare(peers.iter().copied()));
        for found in hashes.into_iter().chain(compare_responses(&peers, heartbeat)) {
            let known = self.diverged.get(class).map_or(&Agreement::Equal, |known| &known.found);
            if found.takes_precedence_over(known) {
                let involved =
                    of_class().filter(|(_, other)| found.pods().any(|pod| *pod == other.expected.pod));
                let pods = involved.map(|(uid, _)| uid.clone()).collect();
                self.diverged.insert(class.clone(), Divergence { pods, found, generation });
            }
        }
    }

    /// The state of all agents at `now`.
    pub(crate) fn view(&self, now: Instant) -> View {
        let is_recent = |since: Instant| now.saturating_duration_since(since) <= self.timeout;
        let receiving_since = if self.last_any.is_some_and(is_recent) { self.receiving_since } else { None };
        let agents = self
            .agents
            .iter()
            .map(|(uid, agent)| (uid.clone(), self.agent(agent, receiving_since, now)))
            .collect();
        let since = |agent: &Agent| if agent.last.is_none() { agent.running_since } else { None };
        let awaiting_first = self.agents.iter().filter_map(|(uid, agent)| Some((uid, since(agent)?)));
        let awaiting_first =
            awaiting_first.map(|(uid, since)| (uid.clone(), now.saturating_duration_since(since)));
        let live =
            self.agents.iter().filter(|(_, agent)| agent.last.as_ref().is_some_and(|(at, _)| is_recent(*at)));
        View {
            lagging: live.filter_map(|(uid, agent)| Some((uid.clone(), agent.lag.sustained()?))).collect(),
            agents,
            voters: BTreeMap::new(),
            agreement: self.agreement(),
            outvoted: self.outvoted(),
            unheard: awaiting_first.collect(),
            departed: self.departed.clone(),
        }
    }

    fn agent(&self, agent: &Agent, receiving_since: Option<Instant>, now: Instant) -> AgentView {
        let last = agent.last.as_ref().map(|(at, _)| *at);
        let is_recent = |since: Instant| now.saturating_duration_since(since) <= self.timeout;
        // Earlier suspicion holds until the new source has been up long enough to confirm it.
        let is_still_suspect = |since: Instant| is_recent(since.max(receiving_since.unwrap_or(since)));
        let liveness = match (last, receiving_since, last.max(agent.running_since)) {
            (Some(last), _, _) if is_recent(last) => Liveness::Live,
            (_, Some(receiving_since), Some(due)) if !is_recent(due.max(receiving_since)) => {
                Liveness::Suspect
            }
            _ if agent.suspected.is_some_and(is_still_suspect) => Liveness::Suspect,
            _ => Liveness::Unknown,
        };
        let heartbeat = agent.last.as_ref().map(|(_, heartbeat)| heartbeat.clone());
        let has_persisted = |trouble: &&Trouble| {
            agent
                .troubled_since
                .get(&trouble.reason)
                .is_some_and(|since| now.saturating_duration_since(*since) >= MIN_TROUBLE_DURATION)
        };
        let troubles = heartbeat.iter().flat_map(|heartbeat| &heartbeat.troubles);
        let reports = [reason::WRITES_STOPPED, reason::PACED, reason::PROCESSOR];
        let problems = troubles.filter(|trouble| !reports.contains(&trouble.reason.as_str()));
        let persistent = problems.filter(has_persisted).cloned().collect();
        let ExpectedPod { pod, class, .. } = agent.expected.clone();
        AgentView { pod, class, liveness, heartbeat, lasting: persistent }
    }

    /// The comparison for each class. A divergence persists after its digests have left the history.
    fn agreement(&self) -> BTreeMap<String, Agreement> {
        let mut agreement = self.compared();
        let recorded =
            self.diverged.iter().map(|(class, divergence)| (class.clone(), divergence.found.clone()));
        agreement.extend(recorded);
        agreement
    }

    /// The pod names and reports of the agents that are comparable, by class, image and activation.
    fn peer_groups(&self) -> PeerGroups<'_> {
        let mut groups = PeerGroups::new();
        for agent in self.agents.values() {
            let key = (agent.class(), &agent.expected.image, agent.activation());
            groups.entry(key).or_default().push((&agent.expected.pod, &agent.digests));
        }
        groups
    }

    fn outvoted(&self) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        for ((class, ..), peers) in
            self.peer_groups().iter().filter(|((class, ..), _)| self.diverged.contains_key(*class))
        {
            names.extend(outvoted(
                peers,
                self.agents
                    .values()
                    .filter(|agent| agent.class() == *class && agent.activation().is_some())
                    .count(),
            ));
        }
        let agents = self.agents.iter().filter(|(_, agent)| names.contains(agent.expected.pod.as_str()));
        agents.map(|(uid, _)| uid.clone()).collect()
    }

    fn compared(&self) -> BTreeMap<String, Agreement> {
        let mut classes = BTreeMap::new();
        for ((class, ..), agents) in self.peer_groups() {
            let found = compare(agents);
            let known = classes.entry(class.clone()).or_insert(Agreement::Unknown);
            if found.takes_precedence_over(known) {
                *known = found;
            }
        }
        classes
    }
}

impl View {
    /// The agents and the dedicated voters.
    pub(crate) fn members(&self) -> impl Iterator<Item = &AgentView> {
        self.agents.values().chain(self.voters.values())
    }

    /// The live agents that follow the log with the incarnation `log`, each with its last heartbeat.
    pub(crate) fn live_in<'a>(
        &'a self,
        log: &'a str,
    ) -> impl Iterator<Item = (&'a AgentView, &'a Heartbeat)> {
        let live = self.agents.values().filter(|agent| agent.liveness == Liveness::Live);
        live.filter_map(|agent| Some((agent, agent.heartbeat.as_ref()?))).filter(move |(_, heartbeat)| {
            heartbeat.incarnation.as_ref().is_some_and(|incarnation| incarnation.0 == log)
        })
    }

    /// The most recent report about the revisions of `class` in the log with the incarnation `log`.
    pub(crate) fn rollout<'a>(&'a self, class: &str, log: &'a str) -> Option<&'a RolloutReport> {
        let agents = self.live_in(log).filter(|(agent, _)| agent.class == class);
        agents.filter_map(|(agent, _)| agent.rollout()).max_by_key(|report| report.changed)
    }

    /// The part of the view whose changes trigger an immediate status update.
    pub fn summary(&self) -> Summary {
        let lagging = self.lagging.keys().cloned().collect();
        let agreement = self.agreement.clone();
        let outvoted = self.outvoted.clone();
        let mut summary = Summary { agreement, lagging, outvoted, ..Summary::default() };
        for (uid, agent) in &self.agents {
            if agent.liveness == Liveness::Suspect {
                summary.suspect.insert(uid.clone());
            }
            if let Some(trouble) = agent.halted() {
                summary.halted.insert(uid.clone(), trouble.cloned());
            }
            if let Some(calls_for) = agent.heartbeat.as_ref().and_then(|heartbeat| heartbeat.calls_for) {
                summary.calls_for.insert(uid.clone(), calls_for);
            }
            if let Some(withheld) = agent.heartbeat.as_ref().and_then(|heartbeat| heartbeat.withheld) {
                summary.withheld.insert(uid.clone(), withheld);
            }
            if agent.heartbeat.as_ref().is_some_and(|heartbeat| heartbeat.isolated) {
                summary.isolated.insert(uid.clone());
            }
            if agent.heartbeat.as_ref().is_some_and(|heartbeat| heartbeat.snapshot.is_some()) {
                summary.snapshots.insert(agent.class.clone());
            }
            if agent.heartbeat.as_ref().is_some_and(|heartbeat| heartbeat.refused.is_some()) {
                summary.refused.insert(uid.clone());
            }
            if agent.has_stopped_writes() {
                summary.writes_stopped.insert(uid.clone());
            }
            summary.rollouts.extend(agent.rollout().map(|report| (uid.clone(), report.clone())));
            for report in agent.heartbeat.iter().flat_map(|heartbeat| &heartbeat.subscriptions) {
                let state = [report.full, report.problem.is_some(), report.refused > 0];
                summary.subscriptions.insert((report.name.clone(), state));
            }
        }
        for (uid, agent) in self.agents.iter().chain(&self.voters) {
            summary.levels.extend(agent.heartbeat.as_ref().map(|heartbeat| heartbeat.level));
            let lasting = agent.lasting.iter().map(|trouble| (uid.clone(), trouble.reason.clone()));
            summary.lasting.extend(lasting);
        }
        summary
    }
}

/// A healthy agent's heartbeat, for tests.
#[cfg(test)]
pub(crate) fn example(uid: &str) -> Heartbeat {
    Heartbeat {
        level: decree_wire::PROTOCOL_LEVEL,
        pod: format!("pod-{uid}"),
        uid: uid.into(),
        class: "opa".into(),
        version: 1,
        state: State::Running,
        ready: true,
        ..Heartbeat::default()
    }
}

/// The heartbeat of an agent in the log `one` with this report about its revisions, for tests.
#[cfg(test)]
pub(crate) fn example_with_rollout(uid: &str, report: serde_json::Value) -> Heartbeat {
    let incarnation = Some(decree_wire::position::Incarnation("one".into()));
    Heartbeat { incarnation, rollout: serde_json::from_value(report).unwrap(), ..example(uid) }
}

/// A view of live agents with these heartbeats, for tests.
#[cfg(test)]
pub(crate) fn example_view(heartbeats: impl IntoIterator<Item = Heartbeat>) -> View {
    let agent = |heartbeat: Heartbeat| {
        let uid = heartbeat.uid.clone();
        let pod = heartbeat.pod.clone();
        let class = heartbeat.class.clone();
        let persistent = heartbeat.troubles.clone();
        (
            uid,
            AgentView {
                pod,
                class,
                liveness: Liveness::Live,
                heartbeat: Some(heartbeat),
                lasting: persistent,
            },
        )
    };
    View { agents: heartbeats.into_iter().map(agent).collect(), ..View::default() }
}

#[cfg(test)]
mod tests {
    use super::example as heartbeat;
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn expected(uid: &str) -> ExpectedPod {
        let pod = format!("pod-{uid}");
        let class = "opa".into();
        let image = Some("one".into());
        ExpectedPod { uid: uid.into(), pod, class, image, runs: true }
    }

    fn detector(uids: &[&str], now: Instant) -> Detector {
        let mut detector = Detector::new(SECOND, 3);
        detector.expect(uids.iter().map(|uid| expected(uid)).collect(), now);
        detector
    }

    fn liveness(detector: &Detector, now: Instant) -> Vec<Liveness> {
        detector.view(now).agents.values().map(|agent| agent.liveness).collect()
    }

    #[test]
    fn a_source_change_does_not_make_agents_suspect() {
        let start = Instant::now();
        let mut detector = detector(&["a", "b"], start);
        detector.record_heartbeat(heartbeat("a"), start);
        detector.record_heartbeat(heartbeat("b"), start);
        let late = start + SECOND * 4;
        detector.interrupt(late);
        detector.record_heartbeat(heartbeat("a"), late);
        assert_eq!(liveness(&detector, late), [Liveness::Live, Liveness::Unknown]);
        // A stale heartbeat relayed by the previous leader is ignored.
        detector.record_heartbeat(heartbeat("b"), late);
        detector.record_heartbeat(heartbeat("b"), start);
        assert_eq!(liveness(&detector, late + SECOND), [Liveness::Live; 2]);
        for second in 1..=4 {
            detector.record_heartbeat(heartbeat("a"), late + SECOND * second);
        }
        assert_eq!(liveness(&detector, late + SECOND * 4), [Liveness::Live, Liveness::Suspect]);
    }

    #[test]
    fn a_suspect_agent_stays_suspect_across_a_source_change() {
        let start = Instant::now();
        let mut detector = detector(&["a", "b"], start);
        detector.record_heartbeat(heartbeat("b"), start);
        for second in 0..=4 {
            detector.record_heartbeat(heartbeat("a"), start + SECOND * second);
        }
        let suspect = [Liveness::Live, Liveness::Suspect];
        assert_eq!(liveness(&detector, start + SECOND * 4), suspect);
        // Two interruptions: the leader is lost, then a new one is elected.
        detector.interrupt(start + SECOND * 4);
        detector.interrupt(start + SECOND * 5);
        assert_eq!(liveness(&detector, start + SECOND * 5), suspect);
        for second in 6..=12 {
            detector.record_heartbeat(heartbeat("a"), start + SECOND * second);
            assert_eq!(liveness(&detector, start + SECOND * second), suspect);
        }
        assert_eq!(liveness(&detector, start + SECOND * 60), [Liveness::Unknown; 2], "no heartbeats arrive");
        detector.record_heartbeat(heartbeat("b"), start + SECOND * 61);
        assert_eq!(liveness(&detector, start + SECOND * 61), [Liveness::Unknown, Liveness::Live]);
    }

    #[test]
    fn an_agent_is_suspect_after_three_missed_heartbeats_while_others_arrive() {
        let start = Instant::now();
        let mut detector = detector(&["a", "b"], start);
        detector.record_heartbeat(heartbeat("a"), start);
        detector.record_heartbeat(heartbeat("b"), start);
        for second in 1..=3 {
            detector.record_heartbeat(heartbeat("a"), start + SECOND * second);
            assert_eq!(liveness(&detector, start + SECOND * second), [Liveness::Live; 2]);
        }
        let now = start + SECOND * 4;
        detector.record_heartbeat(heartbeat("a"), now);
        assert_eq!(liveness(&detector, now), [Liveness::Live, Liveness::Suspect]);
        detector.record_heartbeat(heartbeat("b"), now);
        assert_eq!(liveness(&detector, now), [Liveness::Live; 2], "a new heartbeat clears the suspicion");
    }

    #[test]
    fn all_agents_are_unknown_when_no_heartbeats_arrive() {
        let start = Instant::now();
        let mut detector = detector(&["a", "b"], start);
        assert_eq!(liveness(&detector, start + SECOND * 60), [Liveness::Unknown; 2]);
        detector.record_heartbeat(heartbeat("a"), start);
        detector.record_heartbeat(heartbeat("b"), start);
        let later = start + SECOND * 60;
        assert_eq!(liveness(&detector, later), [Liveness::Unknown; 2]);
        // The first heartbeat after an outage does not immediately make the other agents suspect.
        detector.record_heartbeat(heartbeat("a"), later);
        assert_eq!(liveness(&detector, later), [Liveness::Live, Liveness::Unknown]);
        for second in 1..=4 {
            detector.record_heartbeat(heartbeat("a"), later + SECOND * second);
        }
        assert_eq!(liveness(&detector, later + SECOND * 4), [Liveness::Live, Liveness::Suspect]);
    }

    #[test]
    fn an_agent_without_any_heartbeat_is_suspect_once_its_sidecar_has_run_for_the_timeout() {
        let start = Instant::now();
        let mut detector = Detector::new(SECOND, 3);
        let starting = ExpectedPod { runs: false, ..expected("b") };
        detector.expect(vec![expected("a"), starting], start);
        let send_heartbeats = |detector: &mut Detector, from: u32, to: u32| {
            for second in from..=to {
                detector.record_heartbeat(heartbeat("a"), start + SECOND * second);
            }
        };
        send_heartbeats(&mut detector, 0, 10);
        assert_eq!(liveness(&detector, start + SECOND * 10), [Liveness::Live, Liveness::Unknown]);
        detector.expect(vec![expected("a"), expected("b")], start + SECOND * 10);
        send_heartbeats(&mut detector, 11, 13);
        assert_eq!(liveness(&detector, start + SECOND * 13), [Liveness::Live, Liveness::Unknown]);
        send_heartbeats(&mut detector, 14, 14);
        assert_eq!(liveness(&detector, start + SECOND * 14), [Liveness::Live, Liveness::Suspect]);
    }

    #[test]
    fn removed_pods_are_dropped_and_unknown_senders_are_ignored() {
        let start = Instant::now();
        let mut detector = detector(&["a", "b"], start);
        detector.record_heartbeat(heartbeat("stranger"), start);
        assert!(detector.last_any.is_none(), "an unknown sender does not count");
        detector.expect(vec![expected("a")], start);
        assert_eq!(detector.view(start).agents.len(), 1);
    }

    #[test]
    fn the_highest_position_of_removed_agents_is_kept() {
        let start = Instant::now();
        let mut detector = detector(&["a", "b", "c"], start);
        let departed_position = |detector: &Detector| Some(detector.view(start).departed?.position?.0);
        for (uid, position) in [("a", 5), ("b", 9), ("c", 7)] {
            let position = Some(decree_wire::position::Position(position));
            detector.record_heartbeat(Heartbeat { position, ..heartbeat(uid) }, start);
        }
        detector.expect(vec![expected("a"), expected("c")], start);
        assert_eq!(departed_position(&detector), Some(9));
        detector.expect(vec![], start);
        assert_eq!(departed_position(&detector), Some(9));
    }

    #[test]
    fn a_divergence_is_reported_until_one_of_its_pods_is_removed() {
        let start = Instant::now();
        let mut detector = detector(&["a", "b"], start);
        let with_digest = |uid: &str, position: u64, hash: &str| Heartbeat {
            incarnation: Some(decree_wire::position::Incarnation("i".into())),
            digest: Some(decree_wire::heartbeat::Digest {
                position: decree_wire::position::Position(position),
                hash: hash.into(),
            }),
            ..heartbeat(uid)
        };
        detector.record_heartbeat(with_digest("a", 1, "x"), start);
        detector.record_heartbeat(with_digest("b", 1, "y"), start);
        let first = detector.view(start).agreement["opa"].clone();
        assert!(matches!(&first, Agreement::Diverged { position, .. } if position.0 == 1));
        // Under load agents rarely report the same position, and the differing digests leave the history.
        for position in 2..100 {
            detector.record_heartbeat(
                with_digest(if position % 2 == 0 { "a" } else { "b" }, position, "z"),
                start,
            );
        }
        assert_eq!(detector.view(start).agreement["opa"], first);
        detector.expect(vec![expected("a")], start);
        assert_eq!(detector.view(start).agreement["opa"], Agreement::Unknown);
        // A different application version may respond differently to the same commands.
        let other = ExpectedPod { image: Some("two".into()), ..expected("c") };
        detector.expect(vec![expected("a"), expected("b"), other], start);
        for (uid, hash) in [("a", "x"), ("b", "x"), ("c", "y")] {
            detector.record_heartbeat(with_digest(uid, 200, hash), start);
        }
        assert_eq!(detector.view(start).agreement["opa"], Agreement::Equal);
    }

    #[test]
    fn a_trouble_is_reported_only_after_it_has_persisted() {
        let start = Instant::now();
        let mut detector = detector(&["a"], start);
        let trouble = Trouble { reason: "ApplicationUnreachable".into(), message: "no response".into() };
        let troubled = Heartbeat { troubles: vec![trouble.clone()], ready: false, ..heartbeat("a") };
        for second in 0..=5 {
            detector.record_heartbeat(troubled.clone(), start + SECOND * second);
        }
        let view = detector.view(start + SECOND * 4);
        assert!(view.agents["a"].lasting.is_empty());
        let before = view.summary();
        let view = detector.view(start + SECOND * 5);
        assert_eq!(view.agents["a"].lasting, [trouble]);
        assert_ne!(view.summary(), before, "the change triggers a status update");
        detector.record_heartbeat(heartbeat("a"), start + SECOND * 6);
        assert!(detector.view(start + SECOND * 6).agents["a"].lasting.is_empty());
    }

    #[test]
    fn stopped_writes_trigger_a_reconcile_at_once_and_never_count_as_a_problem() {
        let start = Instant::now();
        let mut detector = detector(&["a"], start);
        detector.record_heartbeat(heartbeat("a"), start);
        let before = detector.view(start).summary();
        let troubles = vec![Trouble { reason: reason::WRITES_STOPPED.into(), message: String::new() }];
        for now in (1..10).map(|second| start + SECOND * second) {
            detector.record_heartbeat(Heartbeat { troubles: troubles.clone(), ..heartbeat("a") }, now);
            let view = detector.view(now);
            assert!(view.summary() != before && view.agents["a"].lasting.is_empty());
        }
    }

    #[test]
    fn the_first_heartbeat_of_a_halted_agent_triggers_a_reconcile() {
        let start = Instant::now();
        let mut detector = detector(&["a"], start);
        detector.record_heartbeat(heartbeat("a"), start);
        let before = detector.view(start).summary();
        detector.record_heartbeat(Heartbeat { state: State::Halted, ..heartbeat("a") }, start + SECOND);
        assert_ne!(detector.view(start + SECOND).summary(), before);
    }

    #[test]
    fn a_newly_reported_protocol_level_triggers_a_reconcile() {
        let start = Instant::now();
        let mut detector = detector(&["a"], start);
        let before = detector.view(start).summary();
        detector.record_heartbeat(heartbeat("a"), start);
        assert_ne!(detector.view(start).summary(), before);
    }

    #[test]
    fn a_sustained_lag_needs_new_heartbeats_without_a_gap() {
        let start = Instant::now();
        let lagging = |seconds: &[u32], sequence: fn(u32) -> u64| {
            let mut detector = detector(&["a"], start);
            detector.set_max_lag(Some(SECOND * 5));
            for second in seconds {
                let lagging = Heartbeat { sequence: sequence(*second), lag_ms: Some(9000), ..heartbeat("a") };
                detector.record_heartbeat(lagging, start + SECOND * *second);
            }
            [15, 20].map(|second| !detector.view(start + SECOND * second).summary().lagging.is_empty())
        };
        assert_eq!(
            lagging(&[0, 3, 6, 9, 12, 15], u64::from),
            [true, false],
            "reported only while the agent is live"
        );
        assert_eq!(lagging(&[0, 3, 9, 12, 15], u64::from), [false, false]);
        assert_eq!(lagging(&[0, 3, 6, 9, 12, 15], |_| 1), [false, false], "one heartbeat, relayed again");
        assert_eq!(lagging(&[0, 3, 6, 9, 12, 15], |second| (second % 9).into()), [false, false], "a restart");
    }

    #[test]
    fn only_active_agents_of_one_activation_are_compared() {
        let now = Instant::now();
        let mut detector = Detector::new(Duration::from_secs(1), 3);
        let pod = |uid: &str| ExpectedPod {
            uid: uid.into(),
            pod: uid.into(),
            class: "opa".into(),
            image: None,
            runs: true,
        };
        detector.expect(vec![pod("a"), pod("b"), pod("c")], now);
        let mut diverges = |uid: &str, role: &str, number: u32| {
            let report = serde_json::json!({"role": role, "active": {"number": number}});
            let digest = serde_json::from_value(serde_json::json!({"position": 7, "hash": uid})).unwrap();
            detector.record_heartbeat(Heartbeat { digest, ..example_with_rollout(uid, report) }, now);
            matches!(detector.view(now).agreement["opa"], Agreement::Diverged { .. })
        };
        assert!(!diverges("a", "Active", 0) && !diverges("b", "Incoming", 0) && !diverges("b", "Active", 1));
        assert!(diverges("c", "Active", 0));
        assert!(!diverges("c", "Retired", 1));
    }
}
