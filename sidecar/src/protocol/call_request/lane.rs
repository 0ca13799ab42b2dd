//! Keeps a replica whose calls differ from making them, from generator 8 on. No I/O.
//!
//! A replica may claim a new call only if it has itself made every call that was claimed so far. All calls that are ever
//! sent are thus those of one replica, and no replica has to own the command. The log decides that like a compare-and-swap,
//! by the claim's [`Basis`].
//!
//! The rule holds within each *lane*. The reads of one origin, such as GETs, form a lane, and all other calls form another. A
//! download that only some processes need therefore delays no payment.
//!
//! A call's hash is `REQUEST.TASK`, followed by `.LANE` for a read. Earlier generators have only `REQUEST`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::hash::hash;

const TAG_LENGTH: usize = 8;

/// `read_from` is the origin, if the call is a read.
pub(crate) fn join(request: &str, task: &str, read_from: Option<&str>) -> String {
    let tag = |text: &str| hash([text.as_bytes()])[..TAG_LENGTH].to_owned();
    let lane = read_from.map(|origin| format!(".{}", tag(origin))).unwrap_or_default();
    format!("{request}.{}{lane}", tag(task))
}

/// The part of `hash` that is the same whichever task makes the call.
pub(crate) fn request(hash: &str) -> &str {
    hash.split('.').next().unwrap_or_default()
}

/// The lane's name, which is empty for calls with effects. `None` before generator 8.
pub(crate) fn of(hash: &str) -> Option<&str> {
    let (_, rest) = hash.split_once('.')?;
    Some(rest.split_once('.').map_or("", |(_, lane)| lane))
}

/// What a replica knew when it claimed a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Basis {
    /// A random ID of the replica's delivery of the command.
    pub(crate) delivery: String,
    /// It had made the lane's first calls, up to this number.
    pub(crate) made: usize,
}

/// For each of a command's lanes, the delivery that claimed each call.
#[derive(Debug, Default)]
pub(crate) struct Lanes(BTreeMap<String, Vec<String>>);

impl Lanes {
    pub(crate) fn len(&self, lane: &str) -> usize {
        self.0.get(lane).map_or(0, Vec::len)
    }

    /// Whether no other delivery has claimed a call that `basis` does not know.
    pub(crate) fn is_current(&self, lane: &str, basis: &Basis) -> bool {
        self.0.get(lane).into_iter().flatten().skip(basis.made).all(|delivery| *delivery == basis.delivery)
    }

    /// Takes the first claim to a call. Returns whether it counts.
    pub(crate) fn admit(&mut self, lane: &str, basis: Basis) -> bool {
        let is_current = self.is_current(lane, &basis);
        if is_current {
            self.0.entry(lane.to_owned()).or_default().push(basis.delivery);
        }
        is_current
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_counts_only_if_its_replica_knew_the_calls_of_the_others() {
        let basis = |delivery: &str, made| Basis { delivery: delivery.into(), made };
        let mut lanes = Lanes::default();
        assert!(lanes.admit("", basis("a", 0)));
        assert!(!lanes.admit("", basis("b", 0)));
        assert!(lanes.admit("", basis("a", 0)), "a parallel call");
        assert!(lanes.admit("reads", basis("b", 0)));
        assert!(!lanes.admit("", basis("b", 1)));
        assert!(lanes.admit("", basis("b", 2)));
        assert!(!lanes.admit("", basis("a", 2)));
    }
}
