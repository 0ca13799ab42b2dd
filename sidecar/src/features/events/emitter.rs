//! Follows the class's cursor, and takes over emitting when it stands still.
//!
//! There is no election. An agent whose events have waited for a few seconds fences the previous emitter through the
//! transactional ID, and commits a claim. Once it has read that claim back, it has seen every earlier cursor.

use std::convert::Infallible;
use std::time::Duration;

use decree_kafka::{Connection, Guarantee, Header, Mirror, NewRecord, Reader, ReaderSettings};
use decree_wire::document::features;
use decree_wire::heartbeat::State;
use decree_wire::position::{EngineName, Position};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::Events;
use super::cursor::{CursorRecord, Meaning, Step};
use crate::protocol::cloud_event::CloudEvent;
use crate::snapshot::manifest::Lineage;

pub(crate) use super::records::Origin;

/// Interval between transactions, unless there is a backlog. Each costs the brokers far more than a record.
const COMMIT_INTERVAL: Duration = Duration::from_millis(250);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Timeout for each step of a transaction.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for reading a claim back. Another class's abandoned transaction hides it until the brokers abort that.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(40);
/// An agent takes over after the cursor has stood still for one to three times this long, chosen at random.
const TAKEOVER_AFTER: Duration = Duration::from_secs(2);
/// The same for an agent that has only the response to a second delivery. Any other takes over earlier.
const REDELIVERY_TAKEOVER_AFTER: Duration = Duration::from_secs(8);
/// The same for an agent that must rebuild its application first. Any other agent's claim also restarts this time.
const REBUILD_AFTER: Duration = Duration::from_secs(15);
/// Interval between the claims of an emitter that is rebuilding, which keep the others from rebuilding too.
const CLAIM_INTERVAL: Duration = Duration::from_secs(3);
/// A transaction takes no further outcome beyond these limits.
const MAX_RECORDS: usize = 2000;
const MAX_BYTES: usize = 4 << 20;

/// Where one agent emits to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Destination {
    pub(crate) connection: Connection,
    pub(crate) topics: features::Events,
    pub(crate) origin: Origin,
}

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Kafka(#[from] decree_kafka::Error),
    #[error("the cursors topic could not be read within {CLAIM_TIMEOUT:?}")]
    ClaimUnread,
    #[error("a later epoch of the log emits instead")]
    Superseded,
}

/// What the cursors topic has shown, apart from the cursor.
#[derive(Debug, Default)]
struct Claims {
    last_seen: Option<Instant>,
    /// This agent's claim, until it has been read back.
    awaited: Option<String>,
    is_superseded: bool,
}

/// What the emitter needs to know about its replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReplicaView {
    /// `None` until the replica is open.
    pub(crate) state: Option<State>,
    /// Its outcomes are disputed, or differ from the history.
    pub(crate) is_wrong: bool,
    /// The first command whose outcome may yet turn out to be wrong.
    pub(crate) unsettled: Option<Position>,
    /// Its revision is not the active one. An agent that is paused for a handover is still active.
    pub(crate) is_inactive: bool,
}

impl ReplicaView {
    fn may_emit(self) -> bool {
        !self.is_wrong && !self.is_inactive
    }
}

struct Emitter<'a> {
    events: &'a Events,
    destination: &'a Destination,
    lineage: &'a Lineage,
    replica: &'a (dyn Fn() -> ReplicaView + Sync),
    claims: watch::Sender<Claims>,
}

/// Runs until dropped.
pub(crate) async fn run(
    events: &Events,
    destination: &Destination,
    lineage: &Lineage,
    replica: &(dyn Fn() -> ReplicaView + Sync),
) {
    let emitter = Emitter { events, destination, lineage, replica, claims: watch::Sender::default() };
    tokio::join!(emitter.keep_following(), Box::pin(emitter.keep_emitting()));
}

fn kafka_record(class: &str, CloudEvent { headers, data }: CloudEvent) -> NewRecord {
    NewRecord {
        key: Some(class.to_owned().into()),
        headers: headers.iter().map(|header| Header::new(header.name, header.value.to_vec())).collect(),
        // CloudEvents SDKs read a null value as "no data", but try to parse an empty one.
        value: (!data.is_empty()).then_some(data),
        ..NewRecord::default()
    }
}

impl Drop for Emitter<'_> {
    fn drop(&mut self) {
        // The replica must not wait for a cursor that nobody follows.
        self.events.outbox().set_cursor_known(false);
        self.events.report().is_emitter = false;
    }
}

impl Emitter<'_> {
    async fn keep_following(&self) {
        loop {
            let Err(error) = self.read_cursors().await;
            self.record_error(&error.into());
            sleep(RETRY_DELAY).await;
        }
    }

    async fn read_cursors(&self) -> decree_kafka::Result<Infallible> {
        let Destination { connection, topics, origin } = self.destination;
        let settings = ReaderSettings::new(topics.cursors_topic(), 0, &connection.client_id);
        let mut reader = Reader::open(connection, settings)?;
        let source = origin.source();
        loop {
            let fetched = match reader.next(MAX_RECORDS, MAX_BYTES, RETRY_DELAY).await {
                Ok(fetched) => fetched,
                // Compaction has moved the start.
                Err(decree_kafka::Error::OutOfRange { asked, low, .. }) if asked < low => {
                    reader.seek(low)?;
                    continue;
                }
                // The reader reconnects by itself.
                Err(error @ decree_kafka::Error::Unreachable { .. }) => {
                    self.record_error(&error.into());
                    continue;
                }
                Err(error) => return Err(error),
            };
            for value in fetched.records.iter().filter_map(|record| record.value.as_ref()) {
                self.observe(CursorRecord::meaning(value, &source, self.lineage));
            }
            if fetched.caught_up() {
                self.events.outbox().set_cursor_known(true);
            }
        }
    }

    fn observe(&self, meaning: Meaning) {
        match meaning {
            Meaning::Step(Step::Cursor(cursor)) => {
                self.events.outbox().advance(cursor);
                self.events.report().last_error = None;
            }
            Meaning::Step(Step::Claim(token)) => self.claims.send_modify(|claims| {
                claims.last_seen = Some(Instant::now());
                if claims.awaited.take_if(|awaited| *awaited == token).is_none() {
                    self.events.report().is_emitter = false;
                }
            }),
            Meaning::Superseded => self.claims.send_modify(|claims| claims.is_superseded = true),
            Meaning::Unrelated => {}
        }
    }

    async fn keep_emitting(&self) {
        loop {
            self.wait_for_takeover().await;
            let result = self.emit().await;
            self.events.report().is_emitter = false;
            match result {
                Ok(()) | Err(Error::Kafka(decree_kafka::Error::Fenced { .. })) => {
                    tracing::info!("left emitting the events to another agent");
                }
                Err(error) => self.record_error(&error),
            }
        }
    }

    async fn wait_for_takeover(&self) {
        let started = Instant::now();
        let factor = 1.0 + f64::from(uuid::Uuid::new_v4().as_bytes()[0]) / 128.0;
        loop {
            sleep(POLL_INTERVAL).await;
            let (claimed, is_superseded) = {
                let claims = self.claims.borrow();
                (claims.last_seen.map_or(Duration::MAX, |seen| seen.elapsed()), claims.is_superseded)
            };
            let replica = (self.replica)();
            let is_running = replica.state == Some(State::Running);
            let mut outbox = self.events.outbox();
            let waiting =
                outbox.cursor().and(outbox.waiting_for()).unwrap_or_default().min(started.elapsed());
            let is_due = match outbox.lacks_outcomes() {
                true => is_running && waiting.min(claimed) >= REBUILD_AFTER.mul_f64(factor),
                false if outbox.defers_to_others() => {
                    waiting.min(claimed) >= REDELIVERY_TAKEOVER_AFTER.mul_f64(factor)
                }
                // Give an agent that has just taken over the time for its first transaction.
                false => waiting >= TAKEOVER_AFTER.mul_f64(factor) && claimed >= TAKEOVER_AFTER / 2,
            };
            if is_due && !is_superseded && replica.may_emit() {
                if outbox.defers_to_others() {
                    outbox.accept_redeliveries();
                }
                return;
            }
        }
    }

    /// Takes over, and emits until another agent does or should, or this replica retires or turns out to be wrong.
    async fn emit(&self) -> Result<(), Error> {
        let Destination { connection, topics, origin: Origin { engine, class } } = self.destination;
        let EngineName { namespace, name } = engine;
        let id = Guarantee::ExactlyOnce(format!("decree.{namespace}.{name}.events.{class}.{}", topics.topic));
        let producer = Mirror::open(connection, &topics.topic, &id, TRANSACTION_TIMEOUT)?;
        producer.take_over().await?;
        self.claim(&producer).await?;
        self.events.report().is_emitter = true;
        tracing::info!(topic = topics.topic, cursor = ?self.events.outbox().cursor(), "took over emitting the events");
        let mut claimed = Instant::now();
        while (self.replica)().may_emit() && self.events.report().is_emitter {
            let started = Instant::now();
            if let Some((records, cursor, is_complete)) = self.next_transaction() {
                self.commit(&producer, &records, Step::Cursor(cursor)).await?;
                self.events.outbox().advance(cursor);
                self.events.report().emitted += records.len() as u64;
                if !is_complete {
                    continue;
                }
            } else if self.events.outbox().defers_to_others() {
                break;
            } else if self.events.outbox().lacks_outcomes() && (self.replica)().state == Some(State::Running)
            {
                self.events.outbox().request_rebuild();
            } else if (self.replica)().state == Some(State::Rebuilding) && claimed.elapsed() >= CLAIM_INTERVAL
            {
                self.claim(&producer).await?;
                claimed = Instant::now();
            }
            tokio::time::sleep_until(started + COMMIT_INTERVAL).await;
        }
        Ok(())
    }

    /// The next records, the cursor after them, and whether they are all that is pending.
    fn next_transaction(&self) -> Option<(Vec<NewRecord>, Position, bool)> {
        let replica = (self.replica)();
        let (outcomes, cursor) = self.events.outbox().unemitted(MAX_RECORDS, replica.unsettled)?;
        // The replica has its own thread, and may have added an outcome that must wait.
        if !replica.may_emit() || (self.replica)() != replica {
            return None;
        }
        let mut records = Vec::with_capacity(outcomes.len());
        let mut bytes = 0;
        for applied in &outcomes {
            if records.len() >= MAX_RECORDS || bytes >= MAX_BYTES {
                return Some((records, applied.position, false));
            }
            let cloud_events = self.destination.origin.records(applied);
            bytes += cloud_events.iter().map(CloudEvent::size).sum::<usize>();
            records.extend(
                cloud_events.into_iter().map(|event| kafka_record(&self.destination.origin.class, event)),
            );
        }
        Some((records, cursor, outcomes.len() < MAX_RECORDS))
    }

    /// Commits a claim and waits until it has been read back.
    async fn claim(&self, producer: &Mirror) -> Result<(), Error> {
        let token = uuid::Uuid::new_v4().to_string();
        self.claims.send_modify(|claims| claims.awaited = Some(token.clone()));
        self.commit(producer, &[], Step::Claim(token)).await?;
        let mut claims = self.claims.subscribe();
        match timeout(CLAIM_TIMEOUT, claims.wait_for(|claims| claims.awaited.is_none())).await {
            Ok(Ok(claims)) if claims.is_superseded => Err(Error::Superseded),
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(Error::ClaimUnread),
        }
    }

    /// After an error it is unknown whether the transaction was committed. The next claim reveals that.
    async fn commit(&self, producer: &Mirror, records: &[NewRecord], step: Step) -> Result<(), Error> {
        let Destination { topics, origin, .. } = self.destination;
        let cursor = CursorRecord::new(origin.source(), self.lineage, step).encode();
        producer.write(records).await?;
        producer.write_to(&topics.cursors_topic(), &cursor).await?;
        Ok(producer.commit().await?)
    }

    fn record_error(&self, error: &Error) {
        if self.events.report().last_error.replace(error.to_string()).is_none() {
            tracing::warn!(%error, "cannot emit events");
        }
    }
}
