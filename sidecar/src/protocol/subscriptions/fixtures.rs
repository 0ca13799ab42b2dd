//! Subscriptions' records, for the tests of whatever stores or searches the log.

use decree_wire::position::Position;

use super::record::{Append, Cursor, Event, Record, Step};
use crate::log::NewEntry;
use crate::protocol::cloud_event::{CloudEvent, Headers};

/// A record with one event of the command at `cause`. It follows `sequence` events, and a cursor at `from`.
pub(crate) fn event_record(subscription: &str, from: Position, sequence: u64, cause: Position) -> NewEntry {
    let headers = Headers::from_iter([("ce_id", "x"), ("ce_source", "x"), ("ce_type", "x")]);
    let events =
        vec![Event { at: Cursor::at(cause), hops: 1, content: CloudEvent { headers, data: "1".into() } }];
    let append = Append { from: Cursor::at(from), to: Cursor::at(cause.next()), sequence, events };
    Record { subscription: subscription.into(), agent: "pod".into(), step: Step::Append(append) }.entry()
}
