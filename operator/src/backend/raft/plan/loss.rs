//! The `Recovered` condition: which writes an accepted recovery lost, and from what time.

use decree_crds::group::status::LossStartStatus;
use decree_crds::labels;
use decree_wire::group::Genesis;
use decree_wire::position::Position;
use k8s_openapi::jiff::Timestamp;

use crate::backend::raft::facts::{Archive, Facts, Lost};
use crate::model::conditions::Alert;

pub(crate) const RECOVERED: &str = "Recovered";
/// What precedes the time in the message. Do not reword the message: in a status without `lossStart`, it is the only
/// record of that time.
const START: &str = "Writes acknowledged after ";

pub(super) fn recovered(facts: &Facts, genesis: &Genesis, lost: Lost) -> Alert {
    describe(genesis, lost, observed_start(facts, genesis, lost).as_ref())
}

fn describe(genesis: &Genesis, lost: Lost, start: Option<&LossStartStatus>) -> Alert {
    let parent = genesis.parent().map(|parent| parent.incarnation.to_string()).unwrap_or_default();
    let start = match start {
        Some(LossStartStatus { time, approximate: true, .. }) => {
            format!("{START}about {time} may have been lost. ")
        }
        Some(LossStartStatus { time, .. }) => format!("{START}{time} were lost. "),
        None => String::new(),
    };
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

/// When the loss starts. Both sources of that time end once the new epoch has a leader.
fn observed_start(facts: &Facts, genesis: &Genesis, Lost { from, known }: Lost) -> Option<LossStartStatus> {
    if let Archive::Found(archived) = &facts.archive
        && genesis.descends_from(&archived.genesis.incarnation)
        && archived.genesis.position(archived.last.index).next() == from
    {
        let time = Timestamp::from_second(archived.time / 1000).ok()?;
        return Some(start_at(genesis, time, false));
    }
    // The log has everything that was committed when the old epoch's progress was last recorded.
    let is_old_epoch = facts.remembered_of.as_ref().is_some_and(|epoch| genesis.descends_from(epoch));
    let time = facts.seen?;
    (is_old_epoch && known < from).then(|| start_at(genesis, time, true))
}

fn start_at(genesis: &Genesis, time: Timestamp, approximate: bool) -> LossStartStatus {
    LossStartStatus { incarnation: genesis.incarnation.0.clone(), time: time.to_string(), approximate }
}

/// The start in a `message` about the same loss.
fn parse_start(message: &str, genesis: &Genesis, lost: Lost) -> Option<LossStartStatus> {
    let sentence = message.strip_suffix(&describe(genesis, lost, None).message)?.strip_prefix(START)?;
    let time = sentence.split(' ').find_map(|word| word.parse().ok())?;
    Some(start_at(genesis, time, sentence.starts_with("about ")))
}

/// Returns the start of the current loss for the status, and puts it into the `alerts`. The `stored` one is preferred.
/// Without that field, the stored condition's `message` may have it.
pub(crate) fn keep_start(
    facts: &Facts,
    stored: Option<LossStartStatus>,
    message: &str,
    alerts: &mut [Alert],
) -> Option<LossStartStatus> {
    let genesis = facts.genesis.as_ref()?;
    let lost = facts.lost?;
    let stored = stored.or_else(|| parse_start(message, genesis, lost));
    let current = stored.filter(|start| start.incarnation == genesis.incarnation.0);
    let start = current.or_else(|| observed_start(facts, genesis, lost));
    for alert in alerts.iter_mut().filter(|alert| alert.reason == RECOVERED) {
        *alert = describe(genesis, lost, start.as_ref());
    }
    start
}
