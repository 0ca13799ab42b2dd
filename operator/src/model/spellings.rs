//! Resolves the settings that have both a field and an older spelling, and refuses contradictions. No I/O.

use decree_crds::engine::agents::Agent;
use decree_crds::{DecisionEngine, labels};
use decree_wire::file_state::implies_under_load;

use super::conditions::ValidationErrors;
use super::duration::milliseconds;

const DEFAULT_CHECK_INTERVAL_MS: u64 = 10_000;

/// When a class compares its files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FileCheck {
    pub(super) every_ms: u64,
    pub(super) under_load: bool,
}

/// A setting as its field gives it, and as the older spelling does.
pub(super) struct Setting<T> {
    field: Option<T>,
    older: Option<T>,
}

impl<T: PartialEq> Setting<T> {
    pub(super) fn value(self) -> Option<T> {
        self.field.or(self.older)
    }

    fn is_consistent(&self) -> bool {
        self.field.is_none() || self.older.is_none() || self.field == self.older
    }
}

/// `app.volumeCheck`, or `app.stateCheck` with the path `volume`.
pub(super) fn file_check(agent: &Agent) -> Setting<FileCheck> {
    let field = agent.app.volume_check.as_ref().map(|check| FileCheck {
        every_ms: check.every.map_or(DEFAULT_CHECK_INTERVAL_MS, milliseconds),
        under_load: check.under_load.unwrap_or(false),
    });
    let older = match &agent.app.state_check {
        Some(check) if agent.compares_files() => {
            let every_ms = milliseconds(check.every);
            Some(FileCheck { every_ms, under_load: implies_under_load(every_ms) })
        }
        Some(_) | None => None,
    };
    Setting { field, older }
}

/// Whether a class of `engine` compares the files of its volume, in either spelling.
#[must_use]
pub fn compares_files(_: &DecisionEngine, agent: &Agent) -> bool {
    file_check(agent).value().is_some()
}

/// `replicate.readYourWrites`, or the engine's annotation.
pub(super) fn read_your_writes(engine: &DecisionEngine, agent: &Agent) -> Setting<bool> {
    let annotation = engine.metadata.annotations.as_ref().and_then(|all| all.get(labels::READ_YOUR_WRITES));
    Setting {
        field: agent.replicate.as_ref().and_then(|replicate| replicate.read_your_writes),
        older: annotation.map(|value| value == "true"),
    }
}

pub(super) fn check(engine: &DecisionEngine, errors: &mut ValidationErrors) {
    for agent in &engine.spec.agents {
        let class = format!("spec.agents[{}]", agent.class);
        errors.require(
            read_your_writes(engine, agent).is_consistent(),
            format!(
                "{class}.replicate.readYourWrites contradicts the annotation {}, so remove the annotation",
                labels::READ_YOUR_WRITES
            ),
        );
        let setting = file_check(agent);
        let Some(check) = setting.field else { continue };
        errors.require(
            agent.app.state_check.is_none() || setting.older == Some(check),
            format!("{class}.app.volumeCheck contradicts app.stateCheck, so remove one of them"),
        );
        errors.require(agent.has_volume(), format!("{class}.app.volumeCheck requires snapshot.volume"));
        errors.require(check.every_ms >= 1000, format!("{class}.app.volumeCheck.every must be at least 1s"));
    }
}
