//! Puts the records of the subscriptions between two classes into the order of their events. No I/O.
//!
//! The ledger counts a record with an event only once the cursors of the other subscriptions have reached that event.

use crate::protocol::subscriptions::record::{Append, Cursor};

/// One subscription's next records. Each has at most one event, and ends at the next.
pub(super) struct Plan<'a> {
    pub(super) name: &'a str,
    pub(super) cursor: Cursor,
    pub(super) records: Vec<Append>,
}

/// Returns the records that can count, in the order in which to append them, each with its subscription.
pub(super) fn merge(plans: Vec<Plan<'_>>) -> Vec<(&str, Append)> {
    let event_at = |record: &Append| record.events.first().map(|event| event.at);
    // A subscription may have events beyond its plan.
    let known_until = plans.iter().map(|plan| plan.records.last().map_or(plan.cursor, |last| last.to)).min();
    let first_event =
        plans.iter().filter_map(|plan| Some((event_at(plan.records.first()?)?, plan.name))).min();
    let mut merged = Vec::new();
    for Plan { name, records, .. } in plans {
        for mut record in records {
            let at = event_at(&record);
            let is_known = at <= known_until;
            if let Some(at) = at
                && record.from < at
                && !(is_known && first_event == Some((at, name)))
            {
                // This shows that the subscription has no earlier event.
                merged.push((name, Append { to: at, events: Vec::new(), ..record }));
                record.from = at;
            }
            if is_known {
                merged.push((name, record));
            }
        }
    }
    merged.sort_by_key(|(name, record)| (event_at(record), *name));
    merged
}
