//! The JSON body of `/status` and `GET /v1/status`.

use decree_wire::comparison::StateHash;
use decree_wire::delivery::format_time;
use decree_wire::direct_call::DirectCall;
use decree_wire::document::features::Quota;
use decree_wire::heartbeat::{CallsFor, Digest, Rebuild, Refused, SkipFacts, State, Trouble};
use decree_wire::member::Role;
use decree_wire::pacing::Paced;
use decree_wire::position::{Incarnation, Position};
use decree_wire::rollout::RolloutReport;
use decree_wire::subscription::SubscriptionReport;
use serde::Serialize;

use crate::agent::shutdown::Phase;
use crate::agent::{Agent, Heartbeats};
use crate::backend::raft::member::LocalMember;
use crate::backend::raft::view::{MemberProgress, View};
use crate::features::counters::CrdtStatus;
use crate::features::events::EventsStatus;
use crate::features::handover::resync;
use crate::replica::{ApplicationHealth, Counts, Progress, Tally};
use crate::snapshot::status::SnapshotStatus;
use crate::telemetry::trace::TracingStatus;
use crate::upstream::UpstreamStatus;

/// The agent's full status.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    level: u32,
    build: &'static str,
    pod: String,
    uid: String,
    engine: Option<String>,
    class: Option<String>,
    version: u32,
    shutdown: Phase,
    ready: bool,
    unready: Vec<Trouble>,
    troubles: Vec<Trouble>,
    document: ConfigStatus,
    group: Option<Group>,
    replica: Option<Replica>,
    /// See [`decree_wire::resync::Resync::instance`].
    instance: Option<u32>,
    /// Why a resync cannot take this state now, as words that follow the pod's name.
    #[serde(skip_serializing_if = "Option::is_none")]
    resync_obstacle: Option<String>,
    proposals: Option<Proposals>,
    heartbeats: Heartbeats,
    #[serde(skip_serializing_if = "Option::is_none")]
    conflict_free: Option<CrdtStatus>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    upstreams: Vec<UpstreamStatus>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tracing: Option<TracingStatus>,
    #[serde(skip_serializing_if = "Option::is_none")]
    quota: Option<Quota>,
    #[serde(skip_serializing_if = "Option::is_none")]
    snapshots: Option<SnapshotStatus>,
    #[serde(skip_serializing_if = "Paced::is_empty")]
    paced: Paced,
    #[serde(skip_serializing_if = "Option::is_none")]
    events: Option<EventsStatus>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    subscriptions: Vec<SubscriptionReport>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rollout: Option<RolloutReport>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    without_key: Vec<WithoutKey>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    direct_calls: Vec<DirectCall>,
    #[serde(skip_serializing_if = "SkipFacts::is_empty")]
    skip: SkipFacts,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    local_api_restricted: bool,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct ConfigStatus {
    known: bool,
    trouble: Option<String>,
    topic: Option<String>,
    topic_id: Option<String>,
}

/// The Raft group as seen by the local member.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Group {
    member: u64,
    incarnation: Option<Incarnation>,
    role: Role,
    leader: Option<u64>,
    term: u64,
    /// The index of the first entry that has not been purged.
    first: u64,
    /// The index after the last entry known to be committed.
    committed: u64,
    members: Vec<Member>,
    /// Leader only: the index after the last entry published to the decisions topic.
    published: Option<u64>,
    /// Leader only: the number of proposals ingested from the proposals topic since the group was created.
    ingested: Option<u64>,
    /// When the certificate in `group.identity` expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    certificate_expires: Option<String>,
}

/// A member of the group. `matched` and `seen_ms` are known only on the leader.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Member {
    id: u64,
    pod: String,
    voter: bool,
    matched: Option<u64>,
    seen_ms: Option<u64>,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Replica {
    state: State,
    incarnation: Option<Incarnation>,
    position: Option<Position>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    finished_early: Vec<Position>,
    next: Position,
    /// The log's version at the replica's position.
    version: Option<u32>,
    head: Option<Position>,
    start_head: Option<Position>,
    reached: bool,
    lag: Option<u64>,
    lag_ms: Option<u64>,
    digest: Option<Digest>,
    #[serde(skip_serializing_if = "Option::is_none")]
    state_check: Option<StateHash>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    uncompared_files: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    refused: Option<Refused>,
    #[serde(skip_serializing_if = "Option::is_none")]
    poisoned: Option<Position>,
    #[serde(skip_serializing_if = "Option::is_none")]
    withheld: Option<Position>,
    application: &'static str,
    trouble: Option<Trouble>,
    suspicion: Option<Trouble>,
    calls_for: Option<CallsFor>,
    rebuild: Option<Rebuild>,
    counts: Entries,
    tally: Tally,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Entries {
    applied: u64,
    rejected: u64,
    duplicates: u64,
    reused: u64,
    void: u64,
    control: u64,
    retries: u64,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Proposals {
    outstanding: usize,
    /// Those of them that wait to be ordered.
    queued: usize,
    limit: usize,
    /// The log does not have the status of a command that was just acknowledged yet.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    unrecorded: bool,
}

/// The commands that had no key for one reason, under one rule. It shows no request, because anyone may read the status.
#[derive(Clone, Debug, Serialize)]
struct WithoutKey {
    reason: &'static str,
    message: String,
    rule: Option<usize>,
    count: u64,
    /// The latest of them.
    position: Position,
}

/// Builds the agent's current status.
pub fn status(agent: &Agent) -> Status {
    let config_updates = agent.config_updates().borrow().clone();
    let kafka = config_updates.current.as_ref().and_then(|document| document.kafka.as_ref());
    let pulsar = config_updates.current.as_ref().and_then(|document| document.pulsar.as_ref());
    let topic = kafka
        .map(|kafka| (&kafka.topic, &kafka.topic_id))
        .or(pulsar.map(|pulsar| (&pulsar.topic, &pulsar.topic_id)));
    let engine = agent.engine();
    let unready = agent.unready();
    Status {
        level: decree_wire::PROTOCOL_LEVEL,
        build: env!("CARGO_PKG_VERSION"),
        pod: agent.pod().name.clone(),
        uid: agent.pod().uid.clone(),
        engine: config_updates.current.as_ref().map(|document| document.engine.to_string()),
        class: agent.class().ok().map(|class| class.name),
        version: agent.pod().version,
        shutdown: agent.phase(),
        ready: unready.is_empty(),
        unready,
        skip: agent.engine().map(|engine| engine.replica.skip_facts()).unwrap_or_default(),
        local_api_restricted: agent.features().api_access().is_some(),
        troubles: agent.troubles(),
        document: ConfigStatus {
            known: config_updates.current.is_some(),
            trouble: config_updates.trouble,
            topic: topic.map(|(name, _)| name.clone()),
            topic_id: topic.and_then(|(_, id)| id.clone()),
        },
        group: agent.member().map(group),
        replica: {
            // Read first, so that a command is not missed while the position passes it.
            let early = agent.engine().map(|engine| engine.replica.finished_early()).unwrap_or_default();
            let uncompared = agent.engine().map(|engine| engine.replica.uncompared_files());
            agent.progress().map(|progress| replica(progress, early, uncompared.unwrap_or_default()))
        },
        instance: engine.as_ref().and_then(|engine| engine.replica.instance_tag()),
        resync_obstacle: engine.as_ref().and_then(|engine| resync::obstacle(&engine.replica)),
        proposals: engine.map(|engine| Proposals {
            outstanding: engine.proposer.outstanding(),
            queued: engine.proposer.queued(),
            limit: engine.proposer.max_pending(),
            unrecorded: engine.replica.history().awaits_history_record(),
        }),
        heartbeats: agent.heartbeats(),
        conflict_free: agent.features().crdts.status(),
        upstreams: agent.features().upstreams.status(),
        tracing: agent.features().tracing.status(),
        quota: config_updates.current.as_ref().and_then(|document| document.features.quota),
        snapshots: agent.features().snapshots.status(),
        paced: agent.features().snapshots.paced(),
        events: agent.features().events.status(),
        subscriptions: agent.features().subscription_reports(),
        rollout: agent.features().handover.report(),
        without_key: without_key(agent),
        // After the replica, so that the list covers every command up to its position.
        direct_calls: agent.direct_calls(),
    }
}

fn without_key(agent: &Agent) -> Vec<WithoutKey> {
    let keyless = agent.engine().map(|engine| engine.replica.keyless_commands()).unwrap_or_default();
    let rows = keyless.into_iter().map(|(cause, occurrences)| WithoutKey {
        reason: cause.reason.label(),
        message: cause.reason.to_string(),
        rule: cause.rule,
        count: occurrences.count,
        position: occurrences.latest,
    });
    rows.collect()
}

fn group(local: &LocalMember) -> Group {
    let member = local.disk().id();
    let incarnation = local.genesis().map(|genesis| genesis.incarnation.clone());
    let first = local.disk().store().first();
    let certificate_expires = local.certificate().map(|validity| format_time(validity.not_after));
    let Some(view) = local.log().map(|log| log.view()) else {
        let role = Role::Outside;
        let members = Vec::new();
        let published = None;
        let ingested = None;
        return Group {
            member,
            incarnation,
            first,
            role,
            leader: None,
            term: 0,
            committed: 0,
            members,
            published,
            ingested,
            certificate_expires,
        };
    };
    let View { role, leader, term, committed, members, mirrored, .. } = view;
    let published = mirrored.published;
    let ingested = mirrored.taken;
    let to_status = |progress: MemberProgress| Member {
        id: progress.id,
        pod: progress.member.agent,
        voter: progress.voter,
        matched: progress.matched,
        seen_ms: progress.seen.and_then(|age| u64::try_from(age.as_millis()).ok()),
    };
    let members = members.into_iter().map(to_status).collect();
    Group {
        member,
        incarnation,
        first,
        role,
        leader,
        term,
        committed,
        members,
        published,
        ingested,
        certificate_expires,
    }
}

fn replica(progress: Progress, finished_early: Vec<Position>, uncompared_files: Vec<String>) -> Replica {
    Replica {
        state: progress.state,
        incarnation: progress.incarnation,
        position: progress.position,
        finished_early,
        next: progress.next,
        version: progress.version,
        head: progress.end,
        start_head: progress.start_head,
        reached: progress.reached,
        lag: progress.lag,
        lag_ms: progress.lag_ms,
        digest: progress.digest,
        state_check: progress.state_hash,
        uncompared_files,
        refused: progress.refused,
        poisoned: progress.poisoned,
        withheld: progress.withheld.map(|withheld| withheld.position),
        application: match progress.application {
            ApplicationHealth::Unknown => "unknown",
            ApplicationHealth::Healthy => "healthy",
            ApplicationHealth::Unwell(_) => "unwell",
            ApplicationHealth::Refusing(_) => "refusing",
            ApplicationHealth::Overdue(_) => "overdue",
        },
        trouble: progress.trouble,
        suspicion: progress.suspicion,
        calls_for: progress.calls_for,
        rebuild: progress.rebuild,
        tally: progress.tally,
        counts: entries(progress.counts),
    }
}

fn entries(counts: Counts) -> Entries {
    let Counts { applied, rejected, duplicates, reused, void, control, retries, .. } = counts;
    Entries { applied, rejected, duplicates, reused, void, control, retries }
}
