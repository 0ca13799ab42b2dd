//! Counts a subscription's messages. No I/O.
//!
//! One message that is skipped or counted twice would shift every later position. A subscription can do both without
//! notice: it restarts after a reconnect, and the broker moves it past deleted or expired messages. So an entry counts
//! only if its ID directly follows the previous one. After any other ID, which is normal at a ledger rollover, the
//! reader subscribes again at the previous entry and must see the same jump.

use serde::{Deserialize, Serialize};

use crate::message::{LogMessage, MessageId};
use crate::subscription::{Delivery, Received};

const UNDECODABLE: &str = "the Pulsar message cannot be decompressed or split; use LZ4 or ZSTD";

/// An entry, and the position of its first message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cursor {
    #[serde(flatten)]
    pub(crate) id: MessageId,
    pub(crate) position: u64,
}

/// What the reader must do after a delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Continue,
    Resubscribe,
    /// The entry at the cursor is gone.
    Replaced,
}

/// The state of the count.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Counter {
    /// The current entry.
    cursor: Cursor,
    /// The position of the subscription's next message. `None` until it has delivered the current entry.
    next: Option<u64>,
    /// The first position that was not returned yet.
    wanted: u64,
    /// The highest `next` so far.
    counted: u64,
    /// The last entry of which all messages were counted.
    complete: Option<MessageId>,
    /// Undecodable entries since the current one. Each becomes one position once the next ID confirms it.
    undecodable: u64,
    /// The jump that the previous subscription saw, and the undecodable entries in it.
    jump: Option<(MessageId, u64)>,
}

impl Counter {
    pub(super) fn new(cursor: Cursor, from: u64) -> Self {
        let counted = cursor.position;
        Self { cursor, next: None, wanted: from, counted, complete: None, undecodable: 0, jump: None }
    }

    /// Prepares for a new subscription, and returns the entry at which it must start.
    pub(super) fn restart(&mut self) -> MessageId {
        self.next = None;
        self.undecodable = 0;
        self.cursor.id
    }

    pub(crate) fn cursor(&self) -> Cursor {
        self.cursor
    }

    pub(crate) fn counted(&self) -> u64 {
        self.counted
    }

    pub(crate) fn has_read(&self, id: MessageId) -> bool {
        self.complete.is_some_and(|complete| {
            let first_unread = if complete.ledger == id.ledger { complete.entry + 1 } else { 0 };
            complete >= id || first_unread + self.undecodable > id.entry
        })
    }

    /// Counts a delivery, and adds the messages that were not returned before.
    pub(super) fn count(&mut self, delivery: Delivery, messages: &mut Vec<LogMessage>) -> Step {
        let (mut next, received) = match (self.next, delivery) {
            (None, Delivery::Message(received)) if received.id == self.cursor.id => {
                (self.cursor.position, received)
            }
            (None, _) => return Step::Replaced,
            (Some(_), Delivery::Undecodable) => {
                self.undecodable += 1;
                return Step::Continue;
            }
            (Some(next), Delivery::Message(received)) => (next, received),
        };
        let Received { id, is_first, is_last, is_marker, publish_time, record } = received;
        if is_first && self.next.is_some() {
            let MessageId { ledger, entry } = self.cursor.id;
            let follows = id == MessageId { ledger, entry: entry + 1 + self.undecodable };
            if id <= self.cursor.id {
                return Step::Resubscribe;
            }
            let jump = Some((id, self.undecodable));
            if !follows && std::mem::replace(&mut self.jump, jump) != jump {
                return Step::Resubscribe;
            }
            for _ in 0..std::mem::take(&mut self.undecodable) {
                let record = Err(UNDECODABLE.to_owned());
                self.add(LogMessage { position: next, publish_time, record, starts: None }, messages);
                next += 1;
            }
            self.cursor = Cursor { id, position: next };
        }
        if !is_marker {
            self.add(
                LogMessage { position: next, publish_time, record, starts: is_first.then_some(id) },
                messages,
            );
            next += 1;
        }
        if is_last {
            self.complete = Some(id);
        }
        self.next = Some(next);
        self.counted = self.counted.max(next);
        Step::Continue
    }

    fn add(&mut self, message: LogMessage, messages: &mut Vec<LogMessage>) {
        if message.position >= self.wanted {
            self.wanted = message.position + 1;
            messages.push(message);
        }
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::record::Record;

    use super::*;

    fn id(ledger: u64, entry: u64) -> MessageId {
        MessageId { ledger, entry }
    }

    fn part(id: MessageId, index: u64, count: u64) -> Delivery {
        let is_first = index == 0;
        let is_last = index + 1 == count;
        let record = Ok(Record::default());
        Delivery::Message(Received { id, is_first, is_last, is_marker: false, publish_time: index, record })
    }

    fn single(ledger: u64, entry: u64) -> Delivery {
        part(id(ledger, entry), 0, 1)
    }

    /// Runs one subscription. Returns the positions that it added, and its last step.
    fn run<const N: usize>(counter: &mut Counter, deliveries: [Delivery; N]) -> (Vec<u64>, Step) {
        counter.restart();
        let mut messages = Vec::new();
        let steps = deliveries.map(|delivery| counter.count(delivery, &mut messages));
        assert!(steps[..N - 1].iter().all(|step| *step == Step::Continue), "{steps:?}");
        (messages.iter().map(|message| message.position).collect(), steps[N - 1])
    }

    fn counter(from: u64) -> Counter {
        Counter::new(Cursor { id: id(3, 0), position: 10 }, from)
    }

    #[test]
    fn a_reconnect_in_the_middle_of_a_batch_repeats_nothing() {
        let mut counter = counter(11);
        let batch = |index| part(id(3, 1), index, 3);
        let first = run(&mut counter, [single(3, 0), batch(0), batch(1), single(3, 0)]);
        assert_eq!(first, (vec![11, 12], Step::Resubscribe));
        assert!(counter.has_read(id(3, 0)) && !counter.has_read(id(3, 1)));
        let second = run(&mut counter, [batch(0), batch(1), batch(2), single(3, 2)]);
        assert_eq!(second, (vec![13, 14], Step::Continue));
    }

    #[test]
    fn a_jump_counts_only_if_a_second_subscription_sees_it_too() {
        let mut counter = counter(10);
        assert_eq!(run(&mut counter, [single(3, 0), single(9, 0)]), (vec![10], Step::Resubscribe));
        // The broker had moved the first subscription past an entry.
        let second = run(&mut counter, [single(3, 0), single(3, 1), single(7, 0)]);
        assert_eq!(second, (vec![11], Step::Resubscribe));
        assert_eq!(run(&mut counter, [single(3, 1), single(7, 0)]), (vec![12], Step::Continue));
    }

    #[test]
    fn a_missing_entry_at_the_cursor_means_that_the_log_was_replaced() {
        assert_eq!(run(&mut counter(10), [single(3, 1)]), (vec![], Step::Replaced));
    }

    #[test]
    fn an_undecodable_entry_takes_one_position_once_another_follows() {
        let mut counter = counter(10);
        assert_eq!(run(&mut counter, [single(3, 0), Delivery::Undecodable]).0, [10]);
        assert!(counter.has_read(id(3, 1)) && !counter.has_read(id(3, 2)));
        assert_eq!(run(&mut counter, [single(3, 0), Delivery::Undecodable, single(3, 2)]).0, [11, 12]);
    }
}
