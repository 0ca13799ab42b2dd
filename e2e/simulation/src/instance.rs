//! One run of an application's container: its state, what is wrong with it, and its exports and imports.

use std::collections::BTreeSet;

use decree_wire::position::Position;

use crate::damage::DefectId;
use crate::model::{Revision, State};
use crate::scenario::ROLLING;
use crate::shared_states::{Export, ExportId, Flaw};
use crate::world::World;

/// The probability that a resync's snapshot has a [`Flaw`].
const FLAW_RATE: f64 = 0.3;

/// The body of `snapshot.http.save`: the export's ID, the format, the state, the applied commands and the secret.
type Saved = (ExportId, usize, State, BTreeSet<Position>, u64);

#[derive(Debug, Default)]
pub(crate) struct Instance {
    pub(crate) number: u32,
    pub(crate) state: State,
    /// The commands that it has applied or imported, even if it has lost its state since.
    pub(crate) applied: BTreeSet<Position>,
    /// A random part of its state, which no command changes.
    pub(crate) secret: u64,
    /// Changes its rules, which becomes a defect with the next command. No export includes it.
    pub(crate) drift: u64,
    /// The command that it will fail with a server error.
    pub(crate) fails_at: Option<Position>,
    pub(crate) defect: Option<DefectId>,
    /// The defect in the state that it has imported.
    pub(crate) inherited: Option<DefectId>,
    pub(crate) imported: Option<ExportId>,
    /// The resyncs that it has provided the state for.
    pub(crate) saved_for: BTreeSet<Position>,
}

/// Converts between a state and its export in this format, in either direction.
fn transcode(state: &[(Position, u64)], format: usize) -> State {
    state.iter().map(|(position, hash)| (*position, *hash ^ format as u64)).collect()
}

impl Instance {
    /// The latest reason why its state differs from the model.
    pub(crate) fn last_defect(&self) -> Option<DefectId> {
        self.defect.or(self.inherited)
    }

    /// Whether it has suffered a fault itself, even if that has had no effect yet.
    pub(crate) fn is_damaged(&self) -> bool {
        self.defect.is_some() || self.drift != 0
    }

    /// The response to a state check.
    pub(crate) fn check(&self, world: &mut World, pod: &str, revision: Revision) -> Vec<u8> {
        if let Some(id) = self.imported {
            world.shared.exports[id].checked_by.insert(pod.into());
        }
        let state = transcode(&self.state, revision.format);
        serde_json::to_vec(&(revision.format, state, self.secret)).unwrap_or_default()
    }

    pub(crate) fn save(&mut self, world: &mut World, pod: &str, revision: Revision) -> Vec<u8> {
        let resync = world.releases.resync_from(pod);
        let mut export = Export { pod: pod.into(), defect: self.last_defect(), resync, ..Export::default() };
        if let Some(begin) = resync
            && !world.shared.lone_resyncs.contains(&begin)
            && world.injects_late(FLAW_RATE)
        {
            // Another revision's state cannot be compared.
            let is_checked = world.scenario.classes[ROLLING].has_state_check
                && world.releases.attempts[&begin].to.is_none();
            export.flaw =
                Some(if is_checked && world.rng.u8(..3) > 0 { Flaw::Incomplete } else { Flaw::Unloadable });
        }
        let id = world.shared.exports.len();
        tracing::info!(id, "the application saves {export:?}");
        world.shared.exports.push(export);
        self.saved_for.extend(resync);
        let state = transcode(&self.state, revision.format);
        let saved: Saved = (id, revision.format, state, self.applied.clone(), self.secret);
        serde_json::to_vec(&saved).unwrap_or_default()
    }

    pub(crate) fn load(
        &mut self,
        world: &mut World,
        pod: &str,
        revision: Revision,
        body: &[u8],
    ) -> Result<(), String> {
        let (id, format, state, applied, secret): Saved =
            serde_json::from_slice(body).map_err(|error| error.to_string())?;
        tracing::info!(id, "the application loads an export");
        let Export { flaw, defect, .. } = world.shared.exports[id];
        if revision.is_broken && format != revision.format {
            world.count("states that a revision cannot load");
            return Err(format!("format {format} is unknown"));
        }
        if flaw == Some(Flaw::Unloadable) {
            world.count("resync snapshots that cannot be loaded");
            return Err("the application responded with status 413".into());
        }
        self.imported = Some(id);
        self.inherited = defect;
        self.applied.extend(applied);
        if world.injects(world.scenario.transfer_failure_rate) {
            world.count("loads that fail halfway");
            return Err("the application responded with status 500".into());
        }
        world.count("states imported");
        world.shared.exports[id].loaded_by.insert(pod.into());
        self.state = transcode(&state, format);
        let migrates = world.scenario.shares_state && format != revision.format;
        self.secret = if migrates { world.rng.u64(..) } else { secret };
        if flaw == Some(Flaw::Incomplete) {
            world.count("resync snapshots that fail their check");
            self.secret = world.rng.u64(..);
        }
        Ok(())
    }
}
