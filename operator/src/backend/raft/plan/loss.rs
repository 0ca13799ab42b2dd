//! The `Recovered` condition: which writes an accepted recovery lost, and from what time.

use decree_crds::labels;
use decree_wire::group::Genesis;
use decree_wire::position::Position;
use k8s_openapi::jiff::Timestamp;

use crate::backend::raft::facts::{Archive, Facts, Lost};
use crate::model::conditions::Alert;

pub(crate) const RECOVERED: &str = "Recovered";

pub(super) fn recovered(facts: &Facts, genesis: &Genesis, lost: Lost) -> Alert {
    let parent = genesis.parent().map(|parent| parent.incarnation.to_string()).unwrap_or_default();
    let start = start_time(facts, genesis, lost).unwrap_or_default();
    let positions = match (lost.from, lost.known) {
        (Position(0), known) => format!("The entire log was lost (last known position: {known})."),
        (from, known) if known >= from => {
            format!("Positions {from} to {known} were lost, and any later ones.")
        }
        (from, _) => {
            format!("All entries from position {from} onward were lost, and their number is unknown.")
        }
    };
    Alert {
        reason: RECOVERED,
        message: format!(
            "{start}{positions} The group continues as incarnation {}, as accepted by the annotation {}={parent}.",
            genesis.incarnation,
            labels::RECOVER
        ),
    }
}

/// A sentence, followed by a space, that says when the loss starts. Both of its sources end once the new epoch has a
/// leader.
fn start_time(facts: &Facts, genesis: &Genesis, Lost { from, known }: Lost) -> Option<String> {
    if let Archive::Found(archived) = &facts.archive
        && genesis.descends_from(&archived.genesis.incarnation)
        && archived.genesis.position(archived.last.index).next() == from
    {
        let time = Timestamp::from_second(archived.time / 1000).ok()?;
        return Some(format!("Writes acknowledged after {time} were lost. "));
    }
    // The log has everything that was committed when the old epoch's progress was last recorded.
    let is_old_epoch = facts.remembered_of.as_ref().is_some_and(|epoch| genesis.descends_from(epoch));
    let time = facts.seen?;
    (is_old_epoch && known < from)
        .then(|| format!("Writes acknowledged after about {time} may have been lost. "))
}

/// Keeps the `stored` message if it has a start time for the same loss, because nothing else records that time.
pub(crate) fn keep_start_time(alerts: &mut [Alert], stored: &str) {
    let timed = stored.strip_prefix("Writes acknowledged after ");
    let Some((_, loss)) = timed.and_then(|message| message.split_once(". ")) else { return };
    for alert in alerts.iter_mut().filter(|alert| alert.reason == RECOVERED && alert.message.ends_with(loss))
    {
        alert.message = stored.to_owned();
    }
}
