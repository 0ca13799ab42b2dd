//! The reasons to refuse a skip. The operator and `decree dev` each collect the facts and add their own remedy.

use decree_wire::document::skips::MAX_SKIPPED;
use decree_wire::position::Position;
use decree_wire::rollout::{RolloutReport, Step};
use decree_wire::snapshot::SnapshotReport;

use super::conditions::format_names;

/// Why a command is not skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal<'a> {
    /// No agent is blocked on it.
    NotBlocked,
    /// The log has the maximum number of skipped commands.
    Limit,
    /// These classes could not be rebuilt without it.
    InSnapshots(&'a [&'a str]),
    /// An earlier revision of these classes applied it, and the active one started from the result.
    HandedOver(&'a [&'a str]),
    /// These agents have applied it, so a client may have its outcome.
    Applied(&'a [String]),
    /// The log has a subscription's event that it caused.
    HasEvent,
}

impl<'a> Refusal<'a> {
    /// Decides on a command that blocks an agent. `skipped` counts the log's earlier skips, `stranded` has the classes
    /// for which [`is_stranded`] holds, and `applied` the agents that have applied the command.
    pub fn find(skipped: usize, stranded: &'a [&'a str], applied: &'a [String]) -> Option<Self> {
        if skipped >= MAX_SKIPPED {
            Some(Self::Limit)
        } else if !stranded.is_empty() {
            // An agent that is restoring a snapshot with the command has not applied it yet.
            Some(Self::InSnapshots(stranded))
        } else {
            (!applied.is_empty()).then_some(Self::Applied(applied))
        }
    }

    /// One sentence about the command at `position`, without a remedy.
    pub fn explain(self, position: Position) -> String {
        let cause = match self {
            Self::Limit => {
                return format!("This log has reached the limit of {MAX_SKIPPED} skipped commands.");
            }
            Self::NotBlocked => "no agent is blocked on it".to_owned(),
            Self::HasEvent => "a subscription already has its event".to_owned(),
            Self::InSnapshots(classes) => format!(
                "the snapshots of class {} include it, and no agent reports an earlier one to rebuild from",
                classes.join(" and class ")
            ),
            Self::HandedOver(classes) => format!(
                "the active revision of class {} started from a snapshot that includes it",
                classes.join(" and class ")
            ),
            Self::Applied(agents) => format!(
                "{} already applied it, and other agents may now apply it too",
                format_names(agents.iter().map(String::as_str))
            ),
        };
        format!("The command at position {position} was not skipped because {cause}.")
    }
}

/// Those of `classes` that a skip concerns. One that does not receive the command keeps its snapshots, so neither they nor
/// its handovers prevent the skip.
pub fn affected<'a>(mut classes: Vec<&'a str>, unaffected: &[String]) -> Vec<&'a str> {
    classes.retain(|class| !unaffected.iter().any(|name| name == class));
    classes
}

/// Whether a skip must wait for the end of a handover, whose snapshot may include the command.
pub(crate) fn awaits_handover(report: &RolloutReport) -> bool {
    report.step.is_some_and(|step| step != Step::Replaying)
}

/// Whether a class whose log may lack its start has no snapshot from before `position`. `newest` is the position of its
/// newest known snapshot, and `reports` are those of its running agents.
pub fn is_stranded(
    position: Position,
    newest: Option<Position>,
    reports: impl Iterator<Item = SnapshotReport>,
) -> bool {
    // The agent with the most recent listing counts.
    let oldest = reports.filter_map(|report| report.trim_before).max();
    newest >= Some(position) && oldest.is_none_or(|oldest| oldest >= position)
}
