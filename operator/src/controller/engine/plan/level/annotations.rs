//! Reads the two annotations that bound a log's protocol level. No I/O.

use decree_crds::labels::{MAX_PROTOCOL_LEVEL, PROTOCOL_LEVEL};
use decree_wire::OLDEST_WRITTEN_LEVEL;
use decree_wire::position::EngineName;
use decree_wire::shown::truncate;
use kube::ResourceExt;

use crate::controller::engine::observed::Fetched;
use crate::model::conditions::Alert;

/// The levels that an engine's owner asks for and allows. If they contradict each other, the maximum applies.
#[derive(Debug)]
pub(super) struct Bounds {
    /// The level in `decree.dev/protocol-level`.
    pub(super) min: Option<u32>,
    /// The level in `decree.dev/max-protocol-level`. It may be one that only a later release has.
    ///
    /// An invalid value counts as 0, because its author wants to hold the level and a raise cannot be undone.
    pub(super) max: Option<u32>,
    errors: Vec<String>,
}

impl Bounds {
    pub(super) fn of(fetched: &Fetched) -> Self {
        let annotations = fetched.object.annotations();
        let newest = fetched.newest_level;
        let mut bounds = Self { min: None, max: None, errors: Vec::new() };
        if let Some(value) = annotations.get(PROTOCOL_LEVEL) {
            bounds.min = value.trim().parse::<u32>().ok().filter(|level| *level <= newest);
            if bounds.min.is_none() {
                bounds.errors.push(format!(
                    "The annotation {PROTOCOL_LEVEL} has the value {:?}, and is ignored. Set it to a number up to \
                     {newest}.",
                    truncate(value)
                ));
            }
        }
        let Some(value) = annotations.get(MAX_PROTOCOL_LEVEL) else { return bounds };
        let max = value.trim().parse::<u32>().ok();
        bounds.max = Some(max.unwrap_or(0));
        match (bounds.min, max) {
            (_, None) => bounds.errors.push(format!(
                "The annotation {MAX_PROTOCOL_LEVEL} has the value {:?}, so the level and the generators stay as they \
                 are. Set it to a number, such as {OLDEST_WRITTEN_LEVEL}.",
                truncate(value)
            )),
            (Some(min), Some(max)) if min > max => bounds.errors.push(format!(
                "The annotation {PROTOCOL_LEVEL} asks for level {min}, but {MAX_PROTOCOL_LEVEL} allows only {max}, \
                 which applies. Correct or remove one of them."
            )),
            _ => {}
        }
        bounds
    }

    /// The highest level up to `level` that the maximum allows.
    pub(super) fn limit(&self, level: u32) -> u32 {
        self.max.map_or(level, |max| max.min(level))
    }

    /// Reports values that are invalid, or that a log at `level` cannot meet.
    pub(super) fn refusal(&self, level: u32) -> Option<Alert> {
        let message = match self.max {
            _ if !self.errors.is_empty() => self.errors.join(" "),
            Some(max) if max < level => format!(
                "The annotation {MAX_PROTOCOL_LEVEL} allows level {max}, but the log has level {level} and is never \
                 lowered. A release without that level cannot run the engine. Set the annotation to {level}, or \
                 remove it."
            ),
            _ => return None,
        };
        Some(Alert { reason: "ProtocolLevelRefused", message })
    }
}

/// The command that asks for at least `level`.
pub(super) fn request_command(EngineName { namespace, name }: &EngineName, level: u32) -> String {
    format!("kubectl -n {namespace} annotate decisionengine {name} --overwrite {PROTOCOL_LEVEL}={level}")
}

/// The command that removes the maximum.
pub(super) fn unpin_command(EngineName { namespace, name }: &EngineName) -> String {
    format!("kubectl -n {namespace} annotate decisionengine {name} {MAX_PROTOCOL_LEVEL}-")
}
