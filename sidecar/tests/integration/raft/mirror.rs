//! Ingest and publish while leaders are killed and partitioned. Every proposal must be committed once, and
//! every decision published once, in log order.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use decree_sidecar::backend::raft::leader::CommittedEntry;
use decree_sidecar::backend::raft::mirror::decisions::Decisions;
use decree_sidecar::backend::raft::mirror::memory::{MemoryDecisions, MemoryProposalSource};
use decree_sidecar::backend::raft::mirror::proposals::ProposalSource;
use decree_sidecar::backend::raft::mirror::{ingest, publish};
use decree_sidecar::log::failures::BlockedOperations;
use decree_sidecar::log::{Error, Log, StoredEntry};
use decree_wire::delivery::format_time;
use decree_wire::entry::Body;
use decree_wire::group::Durability;
use decree_wire::position::Position;
use decree_wire::record::Record;
use tokio::time::{sleep, timeout};

use super::group::{ELECTION_TIMEOUT, Group, append, command, read};
use crate::wait::{WAIT_TIMEOUT, eventually};

const PROPOSALS: u64 = 2000;

/// The clients through which a member ingests and publishes.
pub(crate) struct Endpoints {
    pub(crate) source: Arc<dyn ProposalSource>,
    pub(crate) decisions: Arc<dyn Decisions>,
}

/// A proposals topic and a decisions topic.
#[async_trait]
pub(crate) trait Topics: Clone + Send + Sync + 'static {
    fn endpoints(&self) -> Endpoints;
    /// Writes a proposal and returns its offset once it is acknowledged.
    async fn propose(&self, record: Record) -> u64;
    /// The offsets of all proposals on the topic.
    async fn proposed(&self) -> Vec<u64>;
    /// All decisions visible to a `read_committed` consumer, each with its proposal's offset.
    async fn published(&self) -> Vec<(Decision, Option<u64>)>;
}

/// Position, log time and payload.
pub(crate) type Decision = (Position, String, String);

#[derive(Clone, Debug, Default)]
struct InMemory {
    source: MemoryProposalSource,
    decisions: MemoryDecisions,
}

#[async_trait]
impl Topics for InMemory {
    fn endpoints(&self) -> Endpoints {
        Endpoints { source: Arc::new(self.source.clone()), decisions: Arc::new(self.decisions.clone()) }
    }

    async fn propose(&self, record: Record) -> u64 {
        self.source.append(record)
    }

    async fn proposed(&self) -> Vec<u64> {
        (0..self.source.count()).collect()
    }

    async fn published(&self) -> Vec<(Decision, Option<u64>)> {
        let offset = |entry: &CommittedEntry| entry.proposal.as_ref().map(|(_, offset)| *offset);
        self.decisions.entries().iter().map(|entry| (as_published(entry), offset(entry))).collect()
    }
}

fn as_published(entry: &CommittedEntry) -> Decision {
    (entry.position, format_time(entry.log_time), text(entry.record.value.clone().unwrap_or_default()))
}

/// Converts a log entry to the form expected on the decisions topic.
pub(crate) fn as_read(stored: &StoredEntry) -> Decision {
    let payload = match &stored.entry.body {
        Body::Command(command) => command.payload.clone(),
        Body::Control(control) => control.encode().unwrap().into(),
        Body::Void(_) => panic!("{stored:?}"),
    };
    (stored.entry.position, format_time(stored.entry.log_time), text(payload))
}

pub(crate) fn text(bytes: Bytes) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

async fn all(group: &Group, n: usize, end: Position) -> Vec<Decision> {
    read(group.at(n), Position(0), end).await.iter().map(as_read).collect()
}

/// Asserts equality, and prints only the first difference instead of thousands of entries.
fn assert_same(found: &[Decision], expected: &[Decision], what: &str) {
    let diverged = found.iter().zip(expected).position(|(found, expected)| found != expected);
    let diverged = diverged.unwrap_or(found.len().min(expected.len()));
    let rest = |all: &[Decision]| all[diverged..].iter().take(3).cloned().collect::<Vec<_>>();
    assert!(
        found == expected,
        "{what}: {} and {} entries that diverge at {diverged}: {:?} and {:?}",
        found.len(),
        expected.len(),
        rest(found),
        rest(expected)
    );
}

/// Starts the ingest and publish tasks of a member. They are active while it is the leader.
pub(crate) fn start_mirror(group: &Group, n: usize, endpoints: &Endpoints) {
    let log = group.at(n).clone();
    group.run_at(n, ingest::run(log.clone(), endpoints.source.clone(), BlockedOperations::default()));
    group.run_at(n, publish::run(log, endpoints.decisions.clone(), BlockedOperations::default()));
}

/// Kills, partitions or pauses the leader, then undoes the fault after a while.
async fn fault(group: &mut Group, round: usize, start_mirror: impl Fn(&Group, usize)) {
    let leader = group.leader().await;
    match round % 3 {
        0 => {
            group.kill(leader);
            sleep(2 * ELECTION_TIMEOUT).await;
            group.restart(leader).await;
            start_mirror(group, leader);
        }
        1 => {
            group.cut_off(leader);
            sleep(4 * ELECTION_TIMEOUT).await;
            group.network.heal();
        }
        _ => {
            group.pause(leader, 3 * ELECTION_TIMEOUT);
            sleep(4 * ELECTION_TIMEOUT).await;
        }
    }
}

/// Injects leader faults under a steady stream of proposals, then checks the log and both topics.
pub(crate) async fn under_faults(topics: impl Topics, durability: Durability) {
    let endpoints = topics.endpoints();
    let mut group =
        Group::with_durability(3, durability, |group, n| start_mirror(group, n, &endpoints)).await;
    let proposer = topics.clone();
    let producer = tokio::spawn(async move {
        let mut offsets = Vec::new();
        for n in 0..PROPOSALS {
            let value = Some(Bytes::from(format!("fed-{n}")));
            offsets.push(proposer.propose(Record { value, headers: vec![] }).await);
            sleep(Duration::from_millis(4)).await;
        }
        offsets
    });
    for round in 0..5 {
        fault(&mut group, round, |group, n| start_mirror(group, n, &endpoints)).await;
        append(group.at(round % 3), format!("direct-{round}")).await;
    }
    let acknowledged = producer.await.unwrap();
    let offsets = topics.proposed().await;
    assert!(acknowledged.iter().all(|offset| offsets.contains(offset)), "the topic lost proposals");
    let last = append(group.at(0), "last").await;
    eventually("all entries are published", async || {
        let on_topic = topics.published().await;
        let ingested = on_topic.iter().filter(|(_, offset)| offset.is_some()).count();
        ingested >= offsets.len() && on_topic.iter().any(|((position, ..), _)| *position == last)
    })
    .await;

    let (on_topic, proposals): (Vec<_>, Vec<_>) = topics.published().await.into_iter().unzip();
    let last_published = on_topic.last().unwrap().0;
    // The group learns that an entry is published only after it is on the topic, so wait for the head to
    // advance.
    eventually("the head passes the last published entry", async || {
        group.at(0).head().await.is_ok_and(|head| head > last_published)
    })
    .await;
    let end = group.at(0).head().await.unwrap();
    let entries = all(&group, 0, end).await;
    for n in 1..3 {
        assert_same(&all(&group, n, end).await, &entries, "all members have the same order");
    }
    assert_same(&on_topic, &entries, "the topic matches the log");
    let ingested: Vec<u64> = proposals.into_iter().flatten().collect();
    assert_eq!(ingested, offsets, "each proposal appears once, in topic order");
    for round in 0..5 {
        let direct = format!("direct-{round}");
        assert!(entries.iter().any(|(.., payload)| *payload == direct), "{direct} was acknowledged");
    }
    println!("{} entries up to position {end}, {} of them ingested", entries.len(), ingested.len());
    group.close().await;
}

fn flaky() -> InMemory {
    InMemory { decisions: MemoryDecisions::flaky(5), ..InMemory::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_proposal_is_committed_and_published_once_despite_leader_faults() {
    under_faults(flaky(), Durability::Quorum).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn published_durability_commits_and_publishes_every_proposal_once_despite_leader_faults() {
    under_faults(flaky(), Durability::Published).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_acknowledged_or_read_before_it_is_published() {
    let topics = InMemory::default();
    let topic = topics.decisions.clone();
    let endpoints = topics.endpoints();
    let mut group =
        Group::with_durability(3, Durability::Published, |group, n| start_mirror(group, n, &endpoints)).await;
    let ids = async |group: &Group, n: usize| -> Vec<String> {
        let head = timeout(WAIT_TIMEOUT, async {
            loop {
                if let Ok(head) = group.at(n).head().await {
                    return head;
                }
            }
        });
        let head = head.await.unwrap();
        let mut ids: Vec<_> = all(group, n, head).await.into_iter().map(|(.., id)| id).collect();
        ids.dedup(); // an append interrupted by an election was retried
        ids
    };
    let position = append(group.at(1), "first").await;
    assert!(topic.entries().iter().any(|entry| entry.position == position));

    topic.set_unavailable(true);
    let refused = group.at(2).append(&command("second")).await;
    assert!(matches!(refused, Err(Error::Unknown(_) | Error::Unreachable(_))), "{refused:?}");
    eventually("proposals are rejected immediately", async || {
        let attempt = timeout(Duration::from_secs(1), group.at(2).append(&command("third"))).await;
        matches!(attempt, Ok(Err(Error::Unreachable(_))))
    })
    .await;
    // Reads still work, because unpublished entries were never acknowledged.
    assert_eq!(ids(&group, 2).await, ["first"]);
    // They also work on a member that restarted meanwhile.
    let leader = group.leader().await;
    group.kill(leader);
    group.restart(leader).await;
    start_mirror(&group, leader, &endpoints);
    assert_eq!(ids(&group, leader).await, ["first"]);

    topic.set_unavailable(false);
    append(group.at(0), "last").await;
    let published: Vec<_> = topic.entries().iter().map(as_published).collect();
    let head = group.at(0).head().await.unwrap();
    assert_eq!(all(&group, 0, head).await, published);
    assert!(
        published.iter().any(|(.., id)| id == "second"),
        "a committed entry is published once the topic is available"
    );
    group.close().await;
}
