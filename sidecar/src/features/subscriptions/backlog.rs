//! Reads a subscription's events from the log.

use std::collections::VecDeque;
use std::time::Duration;

use decree_wire::entry::Entry;
use decree_wire::position::Position;

use crate::log::follower::Follower;
use crate::log::{Error, Log};
use crate::protocol::subscriptions::record::{ControlStep, Cursor, Event, Record, Step};

const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// An event in the log.
#[derive(Clone, Debug)]
pub(crate) struct Logged {
    /// Counted from 1 in its subscription.
    pub(crate) number: u64,
    pub(crate) entry: Position,
    pub(crate) event: Event,
}

/// Follows one subscription's events in order.
#[derive(Debug)]
pub(crate) struct Backlog {
    name: String,
    follower: Follower,
    /// Where the last record that counted ends.
    end: Option<(Cursor, u64)>,
    events: VecDeque<Logged>,
}

impl Backlog {
    /// `from` must be a record that counts.
    pub(crate) async fn open(log: &dyn Log, name: &str, from: Position) -> Result<Self, Error> {
        let mut follower = Follower::new(from);
        follower.open(log).await?;
        Ok(Self { name: name.to_owned(), follower, end: None, events: VecDeque::new() })
    }

    /// The event after the first `count`, which must not decrease. `None` if one more read does not reach it.
    pub(crate) async fn after(&mut self, log: &dyn Log, count: u64) -> Result<Option<Logged>, Error> {
        self.forget(count);
        if self.events.is_empty() {
            for stored in self.follower.next(log, READ_TIMEOUT).await?.entries {
                self.observe(&stored.entry);
            }
            self.forget(count);
            tokio::task::yield_now().await;
        }
        Ok(self.events.front().cloned())
    }

    fn forget(&mut self, count: u64) {
        self.events.drain(..self.events.partition_point(|logged| logged.number <= count));
    }

    fn observe(&mut self, entry: &Entry) {
        let Some(Step::Append(append)) = step_of(&self.name, entry) else { return };
        if self.end.is_none_or(|(cursor, sequence)| append.continues(cursor, sequence)) {
            self.end = Some(append.end());
            let numbered = (append.sequence + 1..).zip(append.events);
            self.events.extend(numbered.map(|(number, event)| Logged {
                number,
                entry: entry.position,
                event,
            }));
        }
    }
}

fn step_of(name: &str, entry: &Entry) -> Option<Step> {
    Record::read(&entry.body).filter(|record| record.subscription == name).map(|record| record.step)
}

/// The event with this number in the entry at `position`. `None` if the log no longer has it.
pub(super) async fn load(
    log: &dyn Log,
    name: &str,
    number: u64,
    position: Position,
) -> Result<Option<Event>, Error> {
    let entry = match read_entry(log, position).await {
        Err(Error::Trimmed { .. }) => None,
        entry => entry?,
    };
    Ok(match entry.and_then(|entry| step_of(name, &entry)) {
        Some(Step::Append(append)) => {
            let mut numbered = (append.sequence + 1..).zip(append.events);
            numbered.find(|(found, _)| *found == number).map(|(_, event)| event)
        }
        Some(Step::Control(ControlStep::Copy { event, .. })) => event,
        _ => None,
    })
}

/// Returns `None` if the position is in a gap, as it may be in an imported log.
async fn read_entry(log: &dyn Log, position: Position) -> Result<Option<Entry>, Error> {
    let mut follower = Follower::new(position);
    loop {
        let batch = follower.next(log, READ_TIMEOUT).await?;
        if batch.next > position {
            let mut entries = batch.entries.into_iter().map(|stored| stored.entry);
            return Ok(entries.find(|entry| entry.position == position));
        }
    }
}
