//! What checks have found out about the application.

use decree_wire::comparison::StateHash;
use decree_wire::heartbeat::Trouble;
use decree_wire::position::Position;

const MAX_UNRECORDED_CALLS: usize = 2048;

#[derive(Clone, Debug, Default)]
pub(crate) struct Findings {
    /// How the application contradicts the history. The replica counts as halted once it has reached its head.
    pub(crate) contradiction: Option<Trouble>,
    /// An administrator has accepted responses that differ from those of other agents.
    pub(crate) has_accepted_difference: bool,
    /// The calls without a record that the replay check has yet to take, each with its command and a description.
    unrecorded_calls: Vec<(Position, String)>,
    pub(crate) suspicion: Option<Trouble>,
    /// The suspicion concerns only the running application, and ends with its rebuild.
    is_suspicion_temporary: bool,
    /// See [`crate::replica::dispute::Dispute`].
    pub(crate) is_disputed: bool,
    pub(crate) is_outvoted: bool,
    /// Data has changed without a command, so the agent provides no snapshot.
    pub(crate) has_altered_state: bool,
    pub(crate) state_hash: Option<StateHash>,
    /// The stores in the volume that its state check leaves out.
    pub(crate) uncompared: Vec<String>,
    pub(super) warnings: Vec<Trouble>,
}

impl Findings {
    /// Reports a problem that needs an administrator's judgment but does not halt the replica. The first one stays,
    /// because later ones tend to follow from it.
    pub(crate) fn suspect(&mut self, found: Trouble) {
        tracing::error!(reason = found.reason, detail = found.message, "the application needs attention");
        self.withdraw_temporary_suspicion();
        self.suspicion.get_or_insert(found);
    }

    /// Like [`Self::suspect`], for a problem that a rebuild repairs. It hides no other, because that would end with it.
    pub(crate) fn suspect_temporarily(&mut self, found: Trouble) {
        if self.suspicion.is_none() {
            self.suspect(found);
            self.is_suspicion_temporary = true;
        }
    }

    pub(crate) fn withdraw_temporary_suspicion(&mut self) {
        if std::mem::take(&mut self.is_suspicion_temporary) {
            self.suspicion = None;
        }
    }

    pub(crate) fn add_unrecorded_call(&mut self, command: Position, what: String) {
        if self.unrecorded_calls.len() < MAX_UNRECORDED_CALLS {
            self.unrecorded_calls.push((command, what));
        }
    }

    pub(crate) fn take_unrecorded_calls(&mut self) -> Vec<(Position, String)> {
        std::mem::take(&mut self.unrecorded_calls)
    }

    /// Adds a warning, unless there is one with the same reason.
    pub(crate) fn warn(&mut self, warning: Trouble) {
        if !self.has_warning(&warning.reason) {
            tracing::warn!(reason = warning.reason, "{}", warning.message);
            self.warnings.push(warning);
        }
    }

    pub(crate) fn set_uncompared(&mut self, stores: Vec<String>) {
        if !stores.is_empty() && stores != self.uncompared {
            tracing::info!(?stores, "the state check does not compare these files");
        }
        self.uncompared = stores;
    }

    pub(crate) fn has_warning(&self, reason: &str) -> bool {
        self.warnings.iter().any(|warning| warning.reason == reason)
    }

    pub(crate) fn clear_warning(&mut self, reason: &str) {
        self.warnings.retain(|warning| warning.reason != reason);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_temporary_suspicion_ends_and_hides_no_lasting_one() {
        let trouble = |reason: &str| Trouble { reason: reason.into(), message: String::new() };
        let mut findings = Findings::default();
        findings.suspect_temporarily(trouble("Temporary"));
        assert_eq!(findings.suspicion, Some(trouble("Temporary")));
        findings.withdraw_temporary_suspicion();
        assert_eq!(findings.suspicion, None);

        findings.suspect_temporarily(trouble("Temporary"));
        findings.suspect(trouble("Lasting"));
        findings.suspect_temporarily(trouble("Temporary"));
        findings.withdraw_temporary_suspicion();
        assert_eq!(findings.suspicion, Some(trouble("Lasting")));
    }
}
