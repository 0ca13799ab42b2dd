//! Raises, stores and clears the warnings about an instance's own state.
//!
//! | Finding | Reason | Stops snapshots | Ends when |
//! | --- | --- | --- | --- |
//! | Data changed without a command | `StateChanged` | Yes | The earlier hash returns, or a sound majority agrees |
//! | The same, but it only adds files or to a schema | `StateChanged` | No | Also when any majority agrees |
//! | A replay did not reproduce the recorded state | `NotDeterministic` | No | That hash appears, or a sound majority agrees |
//!
//! If a start deletes rows, it does so in every pod. They then agree, but none is sound, so the log is not trimmed.
//! An addition need not stop snapshots, because each needs a majority anyway. Under load, its vote may be the only check.

use std::sync::Arc;

use decree_wire::heartbeat::{Trouble, reason};
use decree_wire::position::Position;

use crate::replica::diagnosis;
use crate::replica::dispute::doubts::{Change, Doubts};
use crate::replica::dispute::witnesses::Confirmation;
use crate::replica::journal::{Error, FindingStore};
use crate::replica::status::Findings;
use crate::replica::status::publisher::Writer;

#[derive(Debug)]
pub(crate) struct StateWarnings {
    store: Arc<dyn FindingStore>,
    findings: Writer<Findings>,
    doubts: Doubts,
    /// The change from before the last command. No hash can show that it was undone.
    earlier_change: Option<Change>,
}

impl StateWarnings {
    pub(super) fn new(store: Arc<dyn FindingStore>, findings: Writer<Findings>) -> Self {
        Self { store, findings, doubts: Doubts::default(), earlier_change: None }
    }

    pub(super) fn doubts(&self) -> &Doubts {
        &self.doubts
    }

    /// Continues with the doubts that the journal has.
    pub(crate) fn resume(&mut self, doubts: Doubts) {
        self.earlier_change.clone_from(&doubts.change);
        self.publish(doubts);
    }

    /// Notes the first check since a command, with which the next ones are compared.
    pub(super) fn first_check(&mut self) {
        self.earlier_change.clone_from(&self.doubts.change);
    }

    /// The state differs from that of the first check.
    pub(super) fn changed(&mut self, found: Change) -> Result<(), Error> {
        let only_adds = found.only_adds && self.earlier_change.as_ref().is_none_or(|change| change.only_adds);
        if self.doubts.change.as_ref().is_some_and(|change| change.only_adds == only_adds) {
            return Ok(());
        }
        self.set_change(Some(found))
    }

    /// The state is that of the first check again.
    pub(super) fn returned(&mut self) -> Result<(), Error> {
        self.set_change(self.earlier_change.clone())
    }

    pub(super) fn clear_change(&mut self) -> Result<(), Error> {
        self.earlier_change = None;
        self.set_change(None)
    }

    pub(super) fn set_not_reproduced(&mut self, position: Option<Position>) -> Result<(), Error> {
        self.save(Doubts { not_reproduced: position, ..self.doubts.clone() })
    }

    /// Reports the replay once it has reached its head. An entry before that may reset the digests.
    pub(super) fn report_replay(&self) {
        if let Some(position) = self.doubts.not_reproduced {
            self.findings.update(|findings| findings.warn(diagnosis::state_not_reproduced(position)));
        }
    }

    pub(super) fn confirm(&mut self, confirmation: Confirmation) -> Result<(), Error> {
        let only_adds = self.doubts.change.as_ref().is_some_and(|change| change.only_adds);
        match confirmation {
            Confirmation::SoundMajority => self.clear(),
            Confirmation::Majority if only_adds => self.clear_change(),
            Confirmation::Majority => Ok(()),
        }
    }

    pub(super) fn clear(&mut self) -> Result<(), Error> {
        self.earlier_change = None;
        self.save(Doubts::default())
    }

    fn set_change(&mut self, change: Option<Change>) -> Result<(), Error> {
        self.save(Doubts { change, not_reproduced: self.doubts.not_reproduced })
    }

    fn save(&mut self, doubts: Doubts) -> Result<(), Error> {
        if doubts != self.doubts {
            self.store.save_doubts(&doubts)?;
            self.publish(doubts);
        }
        Ok(())
    }

    fn publish(&mut self, doubts: Doubts) {
        self.findings.update(|findings| {
            findings.has_altered_state = doubts.change.as_ref().is_some_and(|change| !change.only_adds);
            if doubts.change != self.doubts.change {
                findings.clear_warning(reason::STATE_CHANGED);
            }
            if let Some(change) = &doubts.change {
                findings
                    .warn(Trouble { reason: reason::STATE_CHANGED.into(), message: change.message.clone() });
            }
            if doubts.not_reproduced != self.doubts.not_reproduced {
                findings.clear_warning(reason::NOT_DETERMINISTIC);
            }
        });
        self.doubts = doubts;
    }
}
