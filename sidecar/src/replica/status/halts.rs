//! Why the apply loop makes no progress. Several reasons can hold at once.

use decree_wire::heartbeat::{CallsFor, Trouble};

#[derive(Debug, Default)]
pub(crate) struct Halts {
    pub(crate) halted: Option<Halted>,
    /// Why the application's state is unknown, and the remediation requested. `None` while it is being rebuilt.
    pub(crate) unknown: Option<(Trouble, Option<CallsFor>)>,
    /// Why this agent's revision applies no commands for clients.
    pub(crate) inactive: Option<Trouble>,
    /// Why the log cannot be read.
    pub(crate) waiting: Option<Trouble>,
}

#[derive(Debug)]
pub(crate) enum Halted {
    Local(Trouble),
    /// Every agent halts alike, and this application's state is still consistent with the log.
    Shared(Trouble),
}

impl Halts {
    pub(crate) fn set_unknown(&mut self, trouble: Trouble, calls_for: Option<CallsFor>) {
        let unknown = (trouble, calls_for);
        if self.unknown.as_ref() != Some(&unknown) {
            tracing::warn!(detail = unknown.0.message, ?calls_for, "the application's state is unknown");
            self.unknown = Some(unknown);
        }
    }
}
