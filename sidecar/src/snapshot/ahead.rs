//! Takes a snapshot ahead of a handover, so that the pause has to store only what has changed since.
//!
//! It is an ordinary round, in which the agents compare their states. The winner keeps its [baseline](super::baseline),
//! and provides the handover's state. No other round or check follows meanwhile, because that would occupy the kept copy.

use std::path::Path;
use std::sync::atomic::Ordering;

use decree_wire::document::snapshots::Source;
use decree_wire::position::Position;

use super::Snapshots;
use super::error::{Error, blocking};
use super::ignored::Ignored;
use super::kept::{Frozen, HeldPins, Pinning};
use super::preparation::{LARGE_BYTES, Preparation, Step};
use crate::protocol::note::Readiness;
use crate::util::space::Cache;

impl Snapshots {
    /// Whether the state is a volume that would take long to read, and there is room for its copy.
    pub(crate) fn is_worth_preparing(&self) -> bool {
        let has_volume =
            self.settings().is_some_and(|settings| matches!(settings.source(), Source::Volume {}));
        let min_bytes = if self.pinning() == Some(Pinning::ALWAYS) { 1 } else { LARGE_BYTES };
        has_volume && self.kept().is_ok_and(|kept| kept.bytes() >= min_bytes)
    }

    /// Begins or continues to prepare a snapshot at `from` or later. Call it several times a second, and then
    /// [`Self::end_preparation`].
    pub(crate) fn prepare(&self, from: Position) -> Readiness {
        let failures = self.0.failures.load(Ordering::Relaxed);
        self.want(from);
        let mut slot = self.0.preparation.lock();
        let preparation = slot.get_or_insert_with(|| Preparation {
            from,
            failures,
            step: Step::Waiting,
            pins: HeldPins::default(),
        });
        preparation.from = preparation.from.max(from);
        if matches!(preparation.step, Step::Taking(position) | Step::Stored(position) if position < from) {
            preparation.give_up();
        }
        preparation.pins.check();
        match preparation.step {
            Step::Waiting if failures > preparation.failures => Readiness::Unable,
            Step::Waiting => Readiness::Willing,
            Step::Taking(_) => Readiness::Taking,
            Step::Stored(position) => Readiness::Stored(position),
        }
    }

    pub(crate) fn end_preparation(&self) {
        *self.0.preparation.lock() = None;
    }

    pub(super) fn is_preparing(&self) -> bool {
        self.0.preparation.lock().is_some()
    }

    /// Whether this agent takes or has stored the snapshot.
    pub(crate) fn is_provider(&self) -> bool {
        self.step().is_some_and(|step| step != Step::Waiting)
    }

    /// Whether it has stored the snapshot, and has not been rebuilt since.
    pub(crate) fn has_prepared(&self) -> bool {
        matches!(self.step(), Some(Step::Stored(_)))
    }

    /// Notes that this agent has won the `round`. Returns whether that prepares a handover.
    pub(crate) fn begin_ahead(&self, round: Position) -> bool {
        let mut slot = self.0.preparation.lock();
        let Some(preparation) = slot.as_mut().filter(|preparation| preparation.from <= round) else {
            return false;
        };
        preparation.step = Step::Taking(round);
        true
    }

    /// Copies the volume for that `round`, and keeps its databases pinned.
    pub(crate) async fn capture_ahead(
        &self,
        round: Position,
        volume: &Path,
        excluded: &Ignored,
    ) -> Result<Option<Frozen>, Error> {
        tracing::info!(%round, "taking a snapshot ahead of a handover");
        let pinning = self.pinning();
        if let Some(pinning) = pinning {
            let volume = volume.to_owned();
            let excluded = excluded.clone();
            let pins = blocking(move || Ok(HeldPins::take(&volume, &excluded, pinning)?)).await?;
            if let Some(preparation) = &mut *self.0.preparation.lock()
                && preparation.step == Step::Taking(round)
            {
                preparation.pins = pins;
            }
        }
        self.kept()?.capture_ahead(volume, excluded, pinning).await
    }

    pub(super) fn is_taking_ahead(&self, round: Position) -> bool {
        self.step() == Some(Step::Taking(round))
    }

    /// Notes that this agent's `round` has ended.
    pub(super) fn end_ahead(&self, round: Position, is_stored: bool) {
        if let Some(preparation) = &mut *self.0.preparation.lock()
            && preparation.step == Step::Taking(round)
        {
            if is_stored {
                preparation.step = Step::Stored(round);
            } else {
                preparation.give_up();
            }
        }
    }

    fn step(&self) -> Option<Step> {
        self.0.preparation.lock().as_ref().map(|preparation| preparation.step)
    }
}
