//! Decides the log's protocol level, and reports what holds it back. No I/O.
//!
//! A sidecar halts at settings whose level it lacks, and a level is never lowered. The log therefore rises to the
//! highest level that every pod reports and that `decree.dev/max-protocol-level` allows.
//!
//! No settings are written below [`OLDEST_WRITTEN_LEVEL`]. An older log keeps running with the settings that it has,
//! until it can rise that far.

mod annotations;
#[cfg(test)]
pub(super) mod tests;

use decree_crds::DecisionEngine;
use decree_crds::engine::status::SettingsStatus;
use decree_crds::labels::MAX_PROTOCOL_LEVEL;
use decree_wire::OLDEST_WRITTEN_LEVEL;
use decree_wire::level::LogCapability;
use decree_wire::settings::BASE_LEVEL;

use self::annotations::Bounds;
use super::read_only;
use crate::admission::inject::metadata::Status;
use crate::controller::cache::engines::SettingsScan;
use crate::controller::engine::observed::{self, Fetched};
use crate::kubernetes::pods;
use crate::model::conditions::Alert;
use crate::model::spec::Engine;
use crate::remediation::outdated;

pub(super) const PENDING: &str = "ProtocolLevelPending";

/// The decision about an existing log.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Gate {
    /// The level of the next settings entry. `None` while none may be appended.
    pub(super) level: Option<u32>,
    pub(super) alerts: Vec<Alert>,
}

/// The highest level known to be in the log. The scan is consulted too, because a recreated engine has lost
/// its status.
pub(super) fn known(recorded: Option<&SettingsStatus>, scan: Option<&SettingsScan>) -> Option<u32> {
    let recorded = recorded.and_then(|settings| u32::try_from(settings.level?).ok());
    recorded.max(scan.and_then(|scan| scan.last.as_ref()?.1.level))
}

/// The level that the status records for the log.
pub(super) fn recorded(object: &DecisionEngine) -> u32 {
    let status = object.status.as_ref();
    let of_topic = status.and_then(|status| status.topic.as_ref()?.settings.as_ref());
    let of_group = status.and_then(|status| status.log.as_ref()?.settings.as_ref());
    known(of_group.or(of_topic), None).unwrap_or(BASE_LEVEL)
}

/// The level of the sidecar configuration. It follows the log's, which has passed the same checks, and which does not
/// change when a pod falls silent.
pub(super) fn of_configuration(fetched: &Fetched) -> u32 {
    recorded(&fetched.object).min(fetched.newest_level).max(OLDEST_WRITTEN_LEVEL)
}

/// The level of a new log. One on a topic starts before any pod has reported its level.
pub(super) fn of_new_log(fetched: &Fetched) -> u32 {
    let bounds = Bounds::of(fetched);
    let has_own_image = fetched.object.spec.sidecar.image.as_ref().is_some_and(|image| !image.is_empty());
    let mut injections = observed::agents(&fetched.pods).filter_map(Status::of);
    let may_be_older = has_own_image || injections.any(|status| status.operator != outdated::BUILD);
    let assumed =
        if may_be_older { bounds.min.unwrap_or(OLDEST_WRITTEN_LEVEL) } else { fetched.newest_level };
    let heartbeats = fetched.view.agents.values().filter_map(|agent| agent.heartbeat.as_ref());
    let supported = heartbeats.map(|heartbeat| heartbeat.level).fold(assumed, u32::min);
    bounds.limit(supported).max(OLDEST_WRITTEN_LEVEL)
}

/// Decides for a log that is at level `current`.
pub(super) fn next(engine: &Engine, fetched: &Fetched, current: u32) -> Gate {
    let bounds = Bounds::of(fetched);
    let awaits_key_check = awaits_key_check(engine, current.max(bounds.min.unwrap_or(0)));
    let reachable = match supported(fetched) {
        Some(supported) if !awaits_key_check => bounds.limit(supported.min(fetched.newest_level)),
        _ => current,
    };
    let level = current.max(reachable);
    if level < OLDEST_WRITTEN_LEVEL {
        let pending = too_old(engine, fetched, &bounds, current, awaits_key_check);
        return Gate { level: None, alerts: bounds.refusal(current).into_iter().chain([pending]).collect() };
    }
    let mut alerts = Vec::from_iter(bounds.refusal(level));
    alerts.extend(unmet_request(fetched, &bounds, level));
    if bounds.limit(fetched.newest_level) < fetched.newest_level && level < fetched.newest_level {
        let held =
            format!("the log at protocol level {level}, although this release has {}", fetched.newest_level);
        alerts.push(pinned(engine, &held));
    }
    Gate { level: Some(level), alerts }
}

/// Whether the engine has `decree.dev/max-protocol-level`, with any value.
pub(super) fn is_pinned(fetched: &Fetched) -> bool {
    Bounds::of(fetched).max.is_some()
}

/// Reports that `decree.dev/max-protocol-level` holds something back.
pub(super) fn pinned(engine: &Engine, held: &str) -> Alert {
    let message = format!(
        "The annotation {MAX_PROTOCOL_LEVEL} holds {held}. Once you no longer need to roll back, run: {}",
        annotations::unpin_command(&engine.name)
    );
    Alert { reason: "ProtocolLevelPinned", message }
}

/// The level that every pod supports, if that is known.
fn supported(fetched: &Fetched) -> Option<u32> {
    // An engine that was scaled to zero can still be made read-only.
    if fetched.object.spec.read_only && read_only::running(fetched).next().is_none() {
        return Some(OLDEST_WRITTEN_LEVEL);
    }
    if has_leaving_image(fetched) {
        return None;
    }
    Some(outdated::level(&fetched.view, &fetched.pods)?.min(supported_by_voters(fetched)?))
}

/// The level that every dedicated voter supports, if that is known. The leader parses the settings that it appends.
fn supported_by_voters(fetched: &Fetched) -> Option<u32> {
    let status = fetched.group.as_ref().and_then(|group| group.object.as_ref()?.status.as_ref());
    if !status.is_some_and(|status| status.dedicated_voters) {
        return Some(u32::MAX);
    }
    let running = fetched.voters.iter().filter(|pod| !pods::is_terminal(pod));
    running
        .map(|pod| Some(fetched.view.voters.get(pod.metadata.uid.as_ref()?)?.heartbeat.as_ref()?.level))
        .min()?
}

/// Whether a terminating pod has another sidecar image than the rest. It serves until the end of its grace period, but is
/// no longer among the agents that report a level.
fn has_leaving_image(fetched: &Fetched) -> bool {
    let image = |pod| pods::sidecar(pod).map(|sidecar| &sidecar.image);
    let mut leaving = fetched.pods.iter().filter(|pod| {
        !pods::is_terminal(pod)
            && pod.metadata.deletion_timestamp.as_ref().is_some_and(|end| fetched.now < end.0)
    });
    leaving.any(|pod| observed::agents(&fetched.pods).all(|agent| image(agent) != image(pod)))
}

/// Whether a raise from `accepted` would let commands overlap whose keys the application may treat as equal. Its pods
/// could then diverge, so only the owner can decide that.
fn awaits_key_check(engine: &Engine, accepted: u32) -> bool {
    let has_keys = engine.classes.iter().any(|class| class.settings.extensions.concurrency.is_some());
    has_keys && !LogCapability::KeysInAnyScript.is_in(accepted)
}

/// Reports a log below [`OLDEST_WRITTEN_LEVEL`], with everything that keeps it there.
fn too_old(
    engine: &Engine,
    fetched: &Fetched,
    bounds: &Bounds,
    current: u32,
    awaits_key_check: bool,
) -> Alert {
    let mut sentences = vec![format!(
        "The log is at protocol level {current}. Until it has level {OLDEST_WRITTEN_LEVEL}, its settings do not change, \
         features of later levels stay off, and a Kafka topic is not trimmed."
    )];
    if supported(fetched) < Some(OLDEST_WRITTEN_LEVEL) {
        sentences.push(awaited_pods(fetched, OLDEST_WRITTEN_LEVEL));
    }
    if bounds.limit(OLDEST_WRITTEN_LEVEL) < OLDEST_WRITTEN_LEVEL {
        sentences.push(format!(
            "The annotation {MAX_PROTOCOL_LEVEL} prevents the raise. Set it to {OLDEST_WRITTEN_LEVEL}, or remove it."
        ));
    }
    if awaits_key_check {
        sentences.push(format!(
            "The raise lets more commands overlap, so first check that the application treats their keys as \
             distinct. Then run: {}",
            annotations::request_command(&engine.name, OLDEST_WRITTEN_LEVEL)
        ));
    }
    Alert { reason: PENDING, message: sentences.join(" ") }
}

/// Reports the pods that keep a log at `level` below the one in `decree.dev/protocol-level`.
fn unmet_request(fetched: &Fetched, bounds: &Bounds, level: u32) -> Option<Alert> {
    let wanted = bounds.limit(bounds.min?);
    (level < wanted).then(|| Alert {
        reason: PENDING,
        message: format!("The log is at protocol level {level}. {}", awaited_pods(fetched, wanted)),
    })
}

fn awaited_pods(fetched: &Fetched, needed: u32) -> String {
    let behind = outdated::below_level(&fetched.view, &fetched.pods, needed);
    if behind.is_empty() {
        return format!("Waiting for a pod to report level {needed}.");
    }
    format!(
        "Waiting for {} to report level {needed}. Restart any of these pods that predate the operator's upgrade.",
        pods::format_names(behind)
    )
}
