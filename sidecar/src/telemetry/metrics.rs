//! The sidecar's metrics. Label cardinality is bounded: engine, class, a limited number of models and the fixed
//! values defined here, never a path or an id.

use std::time::Duration;

use decree_wire::heartbeat::State;
use decree_wire::key::Reason;
use decree_wire::member::Role;
use decree_wire::subscription::SubscriptionReport;
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

use crate::backend::raft::metrics::MemberMetrics;
use crate::backend::raft::peers::rejection::{ByReason, Refusals};
use crate::backend::raft::view::View;
use crate::replica::{self, Progress};

pub(crate) mod health;
pub(crate) mod models;
pub(crate) mod queue;
pub mod timed;

use models::ModelMetrics;
use queue::QueueMetrics;

/// Histogram buckets, from 0.25 ms to 30 s.
const LATENCY_BUCKETS: [f64; 16] = [
    0.000_25, 0.000_5, 0.001, 0.002, 0.004, 0.008, 0.016, 0.032, 0.064, 0.128, 0.256, 0.512, 1.0, 4.0, 10.0,
    30.0,
];

/// The result of a proposal, used as a metric label.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProposalResult {
    /// Returned the application's response.
    Applied,
    /// Returned the position without waiting for the outcome.
    Ordered,
    /// Returned the result of an earlier, identical command.
    Duplicate,
    /// The result is not known yet.
    Unknown,
    /// Rejected by the quota or by a limit on concurrent commands.
    OverQuota,
    /// Rejected because this agent or the log is unavailable.
    Unavailable,
    /// Rejected because of the command itself, or because the engine is read-only.
    Refused,
}

impl ProposalResult {
    fn label(self) -> &'static str {
        match self {
            Self::Applied => "applied",
            Self::Ordered => "ordered",
            Self::Duplicate => "duplicate",
            Self::Unknown => "unknown",
            Self::OverQuota => "over_quota",
            Self::Unavailable => "unavailable",
            Self::Refused => "refused",
        }
    }
}

/// Counters and histograms that are updated as events occur. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Metrics {
    proposals: Family<[(&'static str, &'static str); 1], Counter>,
    propose: Histogram,
    apply: Histogram,
    ordered_to_applied: Histogram,
    peer_refusals: ByReason,
    raft: MemberMetrics,
    queue: QueueMetrics,
    models: ModelMetrics,
}

impl Default for Metrics {
    fn default() -> Self {
        let histogram = || Histogram::new(LATENCY_BUCKETS);
        Self {
            proposals: Family::default(),
            propose: histogram(),
            apply: histogram(),
            ordered_to_applied: histogram(),
            peer_refusals: Family::default(),
            raft: MemberMetrics::default(),
            queue: QueueMetrics::new(histogram()),
            models: ModelMetrics::default(),
        }
    }
}

// Defined here so that the Raft backend does not depend on the registry, which reads from that backend.
impl Refusals {
    /// Counts rejected peers in `metrics`.
    pub fn new(metrics: Metrics) -> Self {
        Self::counted_in(metrics.peer_refusals)
    }
}

impl Metrics {
    /// Records a finished proposal.
    pub(crate) fn record_proposal(&self, result: ProposalResult, elapsed: Duration) {
        self.proposals.get_or_create(&[("result", result.label())]).inc();
        self.propose.observe(elapsed.as_secs_f64());
    }

    /// Records a completed delivery. `since_ordered` compares the backend's clock with the local one, so it
    /// includes clock skew.
    pub(crate) fn record_delivery(&self, elapsed: Duration, since_ordered: Duration) {
        self.apply.observe(elapsed.as_secs_f64());
        self.ordered_to_applied.observe(since_ordered.as_secs_f64());
    }

    pub(crate) fn queue(&self) -> &QueueMetrics {
        &self.queue
    }

    pub(crate) fn models(&self) -> &ModelMetrics {
        &self.models
    }

    /// The Raft member's metrics.
    pub fn raft(&self) -> &MemberMetrics {
        &self.raft
    }

    /// Encodes these metrics, and those that `register_more` registers, as OpenMetrics text.
    pub fn encode(
        &self,
        engine: &str,
        class: &str,
        progress: Option<&Progress>,
        group: Option<&View>,
        register_more: impl FnOnce(&mut Registry),
    ) -> String {
        let labels = [("engine", engine), ("class", class)].map(|(k, v)| (k.into(), v.to_owned().into()));
        let mut registry = Registry::with_labels(labels.into_iter());
        self.register(&mut registry);
        self.models.register(&mut registry);
        if let Some(progress) = progress {
            register_progress(&mut registry, progress);
        }
        if let Some(group) = group {
            self.register_group(&mut registry, group);
        }
        register_more(&mut registry);
        let mut text = String::new();
        // Writing to a `String` cannot fail.
        let _ = prometheus_client::encoding::text::encode(&mut text, &registry);
        text
    }

    fn register_group(&self, registry: &mut Registry, group: &View) {
        let roles = [
            (Role::Outside, "outside"),
            (Role::Learner, "learner"),
            (Role::Follower, "follower"),
            (Role::Candidate, "candidate"),
            (Role::Leader, "leader"),
        ];
        let MemberMetrics { synced, elections, leaders, lost } = self.raft.clone();
        registry.register("decree_raft_term", "Current Raft term of this member", unsigned_gauge(group.term));
        registry.register(
            "decree_raft_role",
            "Raft role of this member (1 for the current role)",
            one_hot("role", &group.role, roles),
        );
        let committed = "Index after the last entry known to be committed";
        registry.register("decree_raft_committed", committed, unsigned_gauge(group.committed));
        if let Some(last) = group.last {
            registry.register("decree_raft_last", "Index of the last entry in the log", unsigned_gauge(last));
        }
        if let Some(published) = group.mirrored.published {
            let behind = group.committed.saturating_sub(published);
            let help = "Committed entries not yet confirmed on the decisions topic (leader only)";
            registry.register("decree_raft_unpublished", help, unsigned_gauge(behind));
        }
        if let Some(ingested) = group.mirrored.taken {
            let help =
                "Proposals ingested from the proposals topic since the group was created (leader only)";
            registry.register("decree_raft_ingested", help, unsigned_gauge(ingested));
        }
        let help =
            "Proposals deleted from the proposals topic before they were ingested, or too large to commit";
        registry.register("decree_raft_ingest_lost", help, lost);
        registry.register("decree_raft_elections", "Raft terms started", elections);
        registry.register("decree_raft_leader_changes", "Leader changes seen by this member", leaders);
        registry.register("decree_raft_sync_seconds", "Time to sync a log write to disk", synced);
    }

    fn register(&self, registry: &mut Registry) {
        let Self { proposals, propose, apply, ordered_to_applied, peer_refusals, .. } = self.clone();
        // The encoder appends `_total`.
        registry.register("decree_proposals", "Proposals by result", proposals);
        registry.register("decree_peer_refusals", "Rejected peers by reason", peer_refusals);
        registry.register("decree_propose_seconds", "Time from a proposal to its response", propose);
        registry.register(
            "decree_apply_seconds",
            "Time the application took to respond to a delivery",
            apply,
        );
        registry.register(
            "decree_ordered_to_applied_seconds",
            "Time from an entry's log timestamp to the application's response",
            ordered_to_applied,
        );
    }
}

/// A gauge for an unsigned value, saturating at `i64::MAX`.
fn unsigned_gauge(n: u64) -> ConstGauge<i64> {
    ConstGauge::new(i64::try_from(n).unwrap_or(i64::MAX))
}

/// A one-hot gauge family: 1 for the label that matches `current`, 0 for the others.
fn one_hot<T: PartialEq>(
    name: &'static str,
    current: &T,
    all: impl IntoIterator<Item = (T, &'static str)>,
) -> Family<[(&'static str, &'static str); 1], Gauge> {
    let family = Family::<[(&'static str, &'static str); 1], Gauge>::default();
    for (other, label) in all {
        family.get_or_create(&[(name, label)]).set(i64::from(*current == other));
    }
    family
}

pub(crate) fn register_in_flight(registry: &mut Registry, replica: &replica::Handle) {
    let gauge = unsigned_gauge(replica.pace().commands_in_flight() as u64);
    registry.register("decree_commands_in_flight", "Commands that are being delivered", gauge);
}

pub(crate) fn register_keyless(registry: &mut Registry, replica: &replica::Handle) {
    if !replica.log().has_keys() {
        return;
    }
    let keyless = replica.keyless_commands();
    let family = Family::<[(&'static str, &'static str); 1], Counter>::default();
    for reason in Reason::ALL {
        let rows = keyless.iter().filter(|(cause, _)| cause.reason == *reason);
        let count = rows.map(|(_, occurrences)| occurrences.count).sum();
        family.get_or_create(&[("reason", reason.label())]).inc_by(count);
    }
    registry.register(
        "decree_commands_without_key",
        "Commands that ran alone because they had no key",
        family,
    );
}

pub(crate) fn register_subscriptions(registry: &mut Registry, reports: &[SubscriptionReport]) {
    if reports.is_empty() {
        return;
    }
    type BySubscription<M> = Family<[(&'static str, String); 1], M>;
    let backlog = BySubscription::<Gauge>::default();
    let [events, refused] = <[BySubscription<Counter>; 2]>::default();
    for report in reports {
        let labels = [("subscription", report.name.clone())];
        backlog.get_or_create(&labels).set(i64::try_from(report.backlog).unwrap_or(i64::MAX));
        events.get_or_create(&labels).inc_by(report.events);
        refused.get_or_create(&labels).inc_by(report.refused + report.resent);
    }
    registry.register("decree_subscription_backlog", "Events that wait for the endpoint", backlog);
    registry.register("decree_subscription_events", "Events that were appended to the log", events);
    registry.register("decree_subscription_refused", "Events that were refused and passed over", refused);
}

/// Registers the replica's metrics. Unknown values are omitted, not reported as zero.
fn register_progress(registry: &mut Registry, progress: &Progress) {
    if let Some(lag) = progress.lag {
        registry.register(
            "kafka_consumer_lag",
            "Log entries that the replica has not processed yet",
            unsigned_gauge(lag),
        );
    }
    if let Some(lag_ms) = progress.lag_ms {
        registry.register(
            "kafka_consumer_lag_seconds",
            "Age of the oldest entry that is not yet applied",
            ConstGauge::new(Duration::from_millis(lag_ms).as_secs_f64()),
        );
    }
    if let Some(position) = progress.position {
        registry.register(
            "decree_position",
            "Position of the last processed entry",
            unsigned_gauge(position.0),
        );
    }
    if let Some(end) = progress.end {
        registry.register(
            "decree_head",
            "Next position in the log, as last reported by the backend",
            unsigned_gauge(end.0),
        );
    }
    let states = [
        (State::Waiting, "waiting"),
        (State::CatchingUp, "catching_up"),
        (State::Rebuilding, "rebuilding"),
        (State::Running, "running"),
        (State::Halted, "halted"),
    ];
    let state = one_hot("state", &progress.state, states);
    registry.register("decree_replica_state", "State of the replica (1 for the current state)", state);
    let counts = progress.counts;
    let tally = progress.tally;
    for (name, help, count) in [
        ("decree_entries_applied", "Commands applied to the application", counts.applied),
        ("decree_entries_rejected", "Applied commands with a status of 400 or above", counts.rejected),
        ("decree_entries_duplicate", "Duplicates found in the deduplication window", counts.duplicates),
        ("decree_entries_reused", "Commands that reused the id of a different command", counts.reused),
        ("decree_entries_void", "Void entries, which are not delivered to this class", counts.void),
        ("decree_delivery_retries", "Delivery retries", counts.retries),
        // These are stored in the pod's journal, so they survive a sidecar restart.
        ("decree_in_doubt", "Deliveries whose result is unknown", tally.doubts),
        (
            "decree_redelivered",
            "In-doubt deliveries retried on the same idempotent instance",
            tally.redelivered,
        ),
        ("decree_rebuilds", "Replays of the log to a new application instance", tally.rebuilds),
    ] {
        registry.register(name, help, ConstCounter::new(count));
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::position::Position;

    use super::*;
    use crate::backend::raft::mirror::status;
    use crate::replica::Tally;

    #[test]
    fn metrics_have_the_documented_names_and_labels_and_omit_unknown_values() {
        let metrics = Metrics::default();
        metrics.record_proposal(ProposalResult::Applied, Duration::from_millis(3));
        metrics.record_delivery(Duration::from_millis(1), Duration::from_millis(2));
        let tally = Tally { doubts: 3, redelivered: 1, rebuilds: 2 };
        let progress = Progress {
            state: State::Running,
            lag: Some(2),
            end: Some(Position(9)),
            tally,
            ..Progress::default()
        };
        metrics.raft().leaders.inc();
        metrics.raft().lost.inc_by(5);
        let group = View {
            id: 7,
            role: Role::Follower,
            leader: None,
            term: 3,
            last: None,
            committed: 11,
            applied: 11,
            at: None,
            settled: true,
            voters: Vec::new(),
            members: Vec::new(),
            quorum_seen: None,
            mirrored: status::State { published: Some(9), taken: Some(4), stalled: None },
        };
        let text = metrics.encode("shop/policy", "opa", Some(&progress), Some(&group), |_| {});
        for line in [
            r#"decree_proposals_total{engine="shop/policy",class="opa",result="applied"} 1"#,
            r#"kafka_consumer_lag{engine="shop/policy",class="opa"} 2"#,
            r#"decree_head{engine="shop/policy",class="opa"} 9"#,
            r#"decree_replica_state{engine="shop/policy",class="opa",state="running"} 1"#,
            r#"decree_replica_state{engine="shop/policy",class="opa",state="halted"} 0"#,
            r#"decree_raft_term{engine="shop/policy",class="opa"} 3"#,
            r#"decree_raft_role{engine="shop/policy",class="opa",role="follower"} 1"#,
            r#"decree_raft_role{engine="shop/policy",class="opa",role="leader"} 0"#,
            r#"decree_raft_committed{engine="shop/policy",class="opa"} 11"#,
            r#"decree_raft_unpublished{engine="shop/policy",class="opa"} 2"#,
            r#"decree_raft_ingested{engine="shop/policy",class="opa"} 4"#,
            r#"decree_raft_ingest_lost_total{engine="shop/policy",class="opa"} 5"#,
            r#"decree_raft_elections_total{engine="shop/policy",class="opa"} 0"#,
            r#"decree_raft_leader_changes_total{engine="shop/policy",class="opa"} 1"#,
            r#"decree_raft_sync_seconds_count{engine="shop/policy",class="opa"} 0"#,
            r#"decree_in_doubt_total{engine="shop/policy",class="opa"} 3"#,
            r#"decree_redelivered_total{engine="shop/policy",class="opa"} 1"#,
            r#"decree_rebuilds_total{engine="shop/policy",class="opa"} 2"#,
            r#"decree_propose_seconds_count{engine="shop/policy",class="opa"} 1"#,
            r#"decree_apply_seconds_count{engine="shop/policy",class="opa"} 1"#,
            r#"decree_ordered_to_applied_seconds_count{engine="shop/policy",class="opa"} 1"#,
        ] {
            assert!(text.contains(line), "{line} is missing in\n{text}");
        }
        for unknown in ["kafka_consumer_lag_seconds", "decree_raft_last"] {
            assert!(!text.contains(unknown), "{text}");
        }
        assert!(text.ends_with("# EOF\n"));
    }
}
