//! Decides the protocol level in the log's settings, and reports the pods that block an increase. No I/O.

use decree_crds::engine::status::SettingsStatus;
use decree_wire::settings::{BASE_LEVEL, TOTALS_LEVEL};

use crate::controller::cache::engines::SettingsScan;
use crate::controller::engine::fetch::Fetched;
use crate::kubernetes::pods;
use crate::model::conditions::Alert;
use crate::model::spec::Engine;
use crate::remediation::outdated;

/// The highest level known to be in the log. The scan is consulted too, because a recreated engine has lost
/// its status.
pub(super) fn known(remembered: Option<&SettingsStatus>, read: Option<&SettingsScan>) -> Option<u32> {
    let remembered = remembered.and_then(|settings| u32::try_from(settings.level?).ok());
    remembered.max(read.and_then(|read| read.last.as_ref()?.1.level))
}

/// Returns the level that the log should have, and a warning if a feature is waiting for a higher one.
///
/// The level never decreases. It increases only when a feature needs it and every agent supports it, because
/// an older sidecar halts at the settings entry that raises it.
pub(super) fn next(engine: &Engine, fetched: &Fetched, known: Option<u32>) -> (Option<u32>, Option<Alert>) {
    let needed = if engine.totals.is_some() { TOTALS_LEVEL } else { BASE_LEVEL };
    if known.unwrap_or(BASE_LEVEL) >= needed {
        return (known, None);
    }
    if outdated::level(&fetched.view, &fetched.pods) >= needed {
        return (Some(needed), None);
    }
    let behind = outdated::below_level(&fetched.view, &fetched.pods, needed);
    let alert = (!behind.is_empty()).then(|| Alert {
        reason: "ProtocolLevelPending",
        message: format!(
            "Totals from spec.conflictFree are not appended to the log until every sidecar reports protocol \
             level {needed}. Waiting for {}. Restart any of these pods that predate the operator's upgrade.",
            pods::named(behind)
        ),
    });
    (known, alert)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use decree_wire::heartbeat::Heartbeat;
    use decree_wire::settings::TotalsSettings;

    use super::super::tests::fetched;
    use super::*;
    use crate::model::spec::example;
    use crate::remediation::detector::suspect::{self, AgentView, Liveness};

    /// Agents `opa-0`, `opa-1` and so on, whose sidecars report these levels.
    fn agents(levels: &[u32]) -> Fetched {
        let mut all = fetched(None);
        for (number, level) in levels.iter().enumerate() {
            let (pod, uid) = (format!("opa-{number}"), format!("uid-opa-{number}"));
            all.pods.push(Arc::new(pods::example(&pod, true)));
            let heartbeat = Some(Heartbeat { level: *level, ..suspect::example(&uid) });
            let (class, liveness, lasting) = ("opa".into(), Liveness::Live, vec![]);
            all.view.agents.insert(uid, AgentView { pod, class, liveness, heartbeat, lasting });
        }
        all
    }

    fn with_totals() -> Engine {
        Engine { totals: Some(TotalsSettings::default()), ..example() }
    }

    #[test]
    fn the_level_is_raised_only_for_a_feature_and_never_lowered() {
        assert_eq!(next(&example(), &agents(&[3, 3]), None), (None, None));
        assert_eq!(next(&with_totals(), &agents(&[3, 3]), None), (Some(3), None));
        assert_eq!(next(&example(), &agents(&[2]), Some(3)), (Some(3), None));
    }

    #[test]
    fn older_sidecars_block_the_increase_and_are_named() {
        let (level, alert) = next(&with_totals(), &agents(&[3, 2, 3, 2]), None);
        let alert = alert.unwrap();
        assert_eq!((level, alert.reason), (None, "ProtocolLevelPending"));
        assert!(alert.message.contains("Waiting for opa-1, opa-3."), "{}", alert.message);
        assert_eq!(next(&with_totals(), &agents(&[]), None), (None, None), "no agent has reported yet");
    }
}
