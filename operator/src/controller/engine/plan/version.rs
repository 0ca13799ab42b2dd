//! Decides the command version in the log's settings, and reports what blocks an increase. No I/O.

use decree_crds::engine::status::SettingsStatus;
use k8s_openapi::api::core::v1::Pod;

use crate::controller::cache::engines::SettingsScan;
use crate::controller::engine::observed::Fetched;
use crate::kubernetes::pods;
use crate::model::conditions::Alert;
use crate::model::spec::{Class, Engine};
use crate::remediation::detector::suspect::{AgentView, Liveness, View};

/// The version that every agent supports.
const MIN_VERSION: u32 = 1;

/// The highest version known to be in the log. The scan is consulted too, because a recreated engine has lost
/// its status.
pub fn known(recorded: Option<&SettingsStatus>, scan: Option<&SettingsScan>) -> Option<u32> {
    let recorded = recorded.and_then(|settings| u32::try_from(settings.version?).ok());
    let scan = scan.and_then(|scan| scan.last.as_ref()?.1.version);
    recorded.max(scan)
}

/// Returns the version that the log should have, and a warning if it differs from the spec. `known` is the
/// log's current version.
///
/// A new log has no version, because it has no agents yet. Entries before the first version barrier may be of
/// any version. The version never decreases. It increases once every class can run without the agents that do
/// not support it, because those stop at the barrier.
pub fn next(engine: &Engine, fetched: &Fetched, known: Option<u32>) -> (Option<u32>, Option<Alert>) {
    let minimum = engine.version.unwrap_or(MIN_VERSION);
    if let Some(known) = known.filter(|known| *known >= minimum) {
        return (Some(known), (known > minimum).then(|| behind(engine.version, known)));
    }
    let Some(wanted) = engine.version else { return (known, None) };
    // The agents may not exist yet, which needs no warning.
    if fetched.view.agents.values().all(|agent| agent.heartbeat.is_none()) {
        return (known, None);
    }
    match blocker(engine, fetched, wanted) {
        None => (Some(wanted), None),
        Some(awaited) => (known, Some(pending(wanted, &awaited))),
    }
}

fn behind(wanted: Option<u32>, known: u32) -> Alert {
    let wanted = wanted.map_or("not set".to_owned(), |version| version.to_string());
    Alert {
        reason: "VersionBehindLog",
        message: format!(
            "spec.version is {wanted}, but the log is at version {known} and cannot be downgraded. Agents \
             with a lower decree.dev/version annotation stop applying commands. Deploy an application that \
             supports version {known} and set spec.version to {known}."
        ),
    }
}

fn pending(wanted: u32, awaited: &str) -> Alert {
    Alert {
        reason: "VersionPending",
        message: format!("The log has not reached spec.version {wanted} yet. Waiting for {awaited}."),
    }
}

/// Describes what blocks the version increase, or returns `None` if nothing does.
fn blocker(engine: &Engine, fetched: &Fetched, wanted: u32) -> Option<String> {
    if wanted <= MIN_VERSION {
        return None;
    }
    let insufficient: Vec<String> =
        engine.classes.iter().filter_map(|class| shortfall(engine, class, fetched, wanted)).collect();
    (!insufficient.is_empty()).then(|| {
        format!(
            "ready agents with a decree.dev/version annotation of {wanted} or higher: {}",
            insufficient.join(", ")
        )
    })
}

/// Describes the shortfall if too few active agents of the class support the version.
fn shortfall(engine: &Engine, class: &Class, fetched: &Fetched, wanted: u32) -> Option<String> {
    let running = fetched.pods.iter().filter(|pod| !pods::is_terminating(pod) && !pods::is_terminal(pod));
    let active = running.filter(|pod| {
        let agent = pod.metadata.uid.as_ref().and_then(|uid| fetched.view.agents.get(uid));
        agent.is_none_or(AgentView::is_active)
    });
    let agents: Vec<_> =
        active.filter(|pod| pods::is_injected(pod) && pods::class(pod, engine) == Some(class)).collect();
    let supporting = agents.iter().filter(|pod| supports_version(pod, &fetched.view, wanted)).count();
    // Tolerate as many unavailable agents as an eviction does.
    let needed = agents.len().saturating_sub(engine.max_unavailable).max(1);
    (supporting < needed).then(|| format!("class {} has {supporting} of {needed} needed", class.name))
}

fn supports_version(pod: &Pod, view: &View, version: u32) -> bool {
    let agent = pod.metadata.uid.as_ref().and_then(|uid| view.agents.get(uid));
    let live = agent.filter(|agent| agent.liveness == Liveness::Live);
    let heartbeat = live.and_then(|agent| agent.heartbeat.as_ref());
    pods::is_ready(pod) && heartbeat.is_some_and(|heartbeat| heartbeat.version >= version)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use decree_wire::heartbeat::Heartbeat;
    use decree_wire::settings::Settings;

    use super::super::tests::fetched;
    use super::*;
    use crate::model::spec::example;
    use crate::remediation::detector::suspect;

    fn engine(version: Option<u32>) -> Engine {
        Engine { version, ..example() }
    }

    /// Ready agents whose applications support these versions.
    fn agents(versions: &[u32]) -> Fetched {
        let mut all = fetched(None);
        for (number, version) in versions.iter().enumerate() {
            let name = format!("opa-{number}");
            let pod = pods::example(&name, true);
            let uid = pod.metadata.uid.clone().unwrap();
            let heartbeat = Some(Heartbeat { version: *version, ..suspect::example(&uid) });
            let class = "opa".into();
            let liveness = Liveness::Live;
            let lasting = vec![];
            all.view.agents.insert(uid, AgentView { pod: name, class, liveness, heartbeat, lasting });
            all.pods.push(Arc::new(pod));
        }
        all
    }

    /// The next version and the warning's reason.
    fn after(
        wanted: Option<u32>,
        known: Option<u32>,
        versions: &[u32],
    ) -> (Option<u32>, Option<&'static str>) {
        let (version, alert) = next(&engine(wanted), &agents(versions), known);
        (version, alert.map(|alert| alert.reason))
    }

    #[test]
    fn the_version_increases_once_enough_agents_of_each_class_support_it() {
        let insufficient: [&[u32]; 3] = [&[1], &[1, 1, 2], &[1, 1, 2, 2]];
        let enough: [&[u32]; 3] = [&[2], &[1, 2], &[1, 2, 3]];
        for insufficient in insufficient {
            assert_eq!(
                after(Some(2), Some(1), insufficient),
                (Some(1), Some("VersionPending")),
                "{insufficient:?}"
            );
        }
        for enough in enough {
            assert_eq!(after(Some(2), Some(1), enough), (Some(2), None), "{enough:?}");
        }
        let mut unreported = agents(&[2]);
        unreported.view.agents.clear();
        assert_eq!(
            next(&engine(Some(2)), &unreported, None),
            (None, None),
            "no warning before the first heartbeat"
        );
    }

    #[test]
    fn the_version_never_decreases_even_if_the_spec_omits_it() {
        assert_eq!(after(Some(1), Some(2), &[1]), (Some(2), Some("VersionBehindLog")));
        assert_eq!(after(Some(2), Some(2), &[1]), (Some(2), None));
        assert_eq!(
            after(None, Some(2), &[1]),
            (Some(2), Some("VersionBehindLog")),
            "a rollback may leave it out"
        );
        assert_eq!(after(None, Some(1), &[1]), (Some(1), None));
        assert_eq!(after(None, None, &[2]), (None, None));
    }

    #[test]
    fn the_first_version_needs_only_a_heartbeat() {
        assert_eq!(after(Some(1), None, &[1]), (Some(1), None), "every application understands it");
        assert_eq!(after(Some(1), None, &[]), (None, None));
    }

    #[test]
    fn the_known_version_is_the_higher_of_the_status_and_the_scan() {
        let recorded = SettingsStatus { version: Some(2), ..SettingsStatus::default() };
        let settings = Settings { version: Some(3), ..example().settings("cluster") };
        let scan = SettingsScan { last: Some((7, Box::new(settings))), ..SettingsScan::default() };
        assert_eq!(known(None, None), None);
        assert_eq!(known(Some(&recorded), None), Some(2));
        assert_eq!(known(Some(&recorded), Some(&scan)), Some(3));
    }

    #[test]
    fn only_active_agents_decide_the_version() {
        for (versions, expected) in [([2, 1, 1], 2), ([1, 2, 2], 1)] {
            let mut all = agents(&versions);
            for agent in all.view.agents.values_mut().skip(1) {
                agent.heartbeat.as_mut().unwrap().rollout =
                    serde_json::from_str(r#"{"role": "Retired"}"#).unwrap();
            }
            assert_eq!(next(&engine(Some(2)), &all, Some(1)).0, Some(expected));
        }
    }
}
