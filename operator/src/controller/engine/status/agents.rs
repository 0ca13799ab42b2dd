//! The agents' part of the status: counts from the pods, health from the heartbeats.

use std::collections::BTreeMap;
use std::sync::Arc;

use decree_crds::engine::status::{AgentsStatus, Digests, SlowestAgent};
use decree_wire::file_state;
use decree_wire::heartbeat::{Heartbeat, Trouble, reason};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use crate::controller::engine::observed;
use crate::kubernetes::pods;
use crate::model::conditions::Alert;
use crate::model::reasons::{self, Trait};
use crate::remediation::detector::digests::{Agreement, Difference};
use crate::remediation::detector::suspect::{AgentView, Liveness, View};
use crate::remediation::volumes;

/// The status fields and warnings derived from an engine's agents.
pub(super) struct AgentSummary {
    pub(super) agents: AgentsStatus,
    pub(super) head: Option<i64>,
    pub(super) lag: Option<String>,
    pub(super) digests: Digests,
    pub(super) alerts: Vec<Alert>,
}

/// Summarizes the agents. `on_kafka` selects advice for the Kafka backend.
pub(super) fn agents(
    all: &[Arc<Pod>],
    view: &View,
    poisoned: &BTreeMap<String, Trouble>,
    on_kafka: bool,
) -> AgentSummary {
    let pods: BTreeMap<String, &Pod> =
        observed::agents(all).map(|pod| (pod.uid().unwrap_or_default(), pod)).collect();
    let views: Vec<&AgentView> =
        view.agents.iter().filter(|(uid, _)| pods.contains_key(*uid)).map(|(_, agent)| agent).collect();
    let live: Vec<&Heartbeat> = views
        .iter()
        .filter(|agent| agent.liveness == Liveness::Live)
        .filter_map(|agent| agent.heartbeat.as_ref())
        .collect();
    let applying: Vec<&AgentView> = views.iter().copied().filter(|agent| !agent.is_idle()).collect();
    let members: Vec<&AgentView> = views.iter().copied().chain(view.voters.values()).collect();
    let total = count(pods.len());
    let ready = count(pods.values().filter(|pod| pods::is_ready(pod)).count());
    let suspect: Vec<&AgentView> =
        views.iter().copied().filter(|agent| agent.liveness == Liveness::Suspect).collect();
    let matching = view.agents.iter().filter(|(uid, _)| pods.contains_key(*uid));
    // The operator's attempt count takes precedence, because a sidecar knows only its own attempts.
    let cause = |uid: &String, agent: &AgentView| match poisoned.get(uid) {
        Some(trouble) => Some(Some(trouble.clone())),
        None => agent.halted().map(Option::<&Trouble>::cloned),
    };
    let halted: Vec<(&str, Option<Trouble>)> =
        matching.filter_map(|(uid, agent)| Some((agent.pod.as_str(), cause(uid, agent)?))).collect();
    let agents = AgentsStatus {
        summary: format!("{ready}/{total}"),
        total,
        ready,
        halted: count(halted.len()),
        suspect: count(suspect.len()),
        slowest: slowest(&live),
    };
    let diverged = view.agreement.iter().filter_map(|(class, agreement)| diverged(class, agreement, &live));
    AgentSummary {
        agents,
        head: live.iter().filter_map(|heartbeat| heartbeat.head).max().map(|head| number(head.0)),
        lag: live.iter().filter_map(|heartbeat| heartbeat.lag_ms).max().map(seconds),
        digests: digests(view),
        alerts: suspects(&suspect)
            .into_iter()
            .chain(halts(&halted))
            .chain(overdue(&applying))
            .chain(trimmed(&views, on_kafka))
            .chain(not_deterministic(&applying))
            .chain(refused(&members))
            .chain(reasons::with(Trait::Relayed).filter_map(|reason| feature_warning(&members, reason)))
            .chain(diverged)
            .chain(state_changed(&applying))
            .chain(disputed(&applying, view))
            .chain(volumes::volume_warnings(view))
            .chain(paced(&live))
            .collect(),
    }
}

fn slowest(live: &[&Heartbeat]) -> Option<SlowestAgent> {
    let active = live.iter().filter(|heartbeat| heartbeat.is_active());
    let positions = active.filter_map(|heartbeat| Some((heartbeat.position?, &heartbeat.pod)));
    positions.min().map(|(position, pod)| SlowestAgent { pod: pod.clone(), position: number(position.0) })
}

/// Gives the intervals of each class that is paced, according to its furthest agent.
fn paced(live: &[&Heartbeat]) -> Option<Alert> {
    let mut active: Vec<_> = live.iter().filter(|heartbeat| heartbeat.is_active()).collect();
    active.sort_by_key(|heartbeat| heartbeat.position);
    let mut classes = BTreeMap::new();
    for heartbeat in active {
        if let Some(report) = heartbeat.troubles.iter().find(|trouble| trouble.reason == reason::PACED) {
            classes.insert(&heartbeat.class, format!("Class {}: {}", heartbeat.class, report.message));
        }
    }
    let sentences: Vec<String> = classes.into_values().collect();
    (!sentences.is_empty()).then(|| Alert { reason: reason::PACED, message: sentences.join(" ") })
}

fn suspects(suspect: &[&AgentView]) -> Option<Alert> {
    (!suspect.is_empty()).then(|| Alert {
        reason: "AgentSuspect",
        message: format!(
            "No heartbeats from {}, although other agents are reporting. Check these pods and their nodes.",
            pods::format_names(suspect.iter().map(|agent| agent.pod.as_str()))
        ),
    })
}

fn halts(halted: &[(&str, Option<Trouble>)]) -> Option<Alert> {
    let describe = |(pod, trouble): &(&str, Option<Trouble>)| {
        let explain = |trouble: &Trouble| format!("{}: {}", trouble.reason, trouble.message);
        format!("{pod} ({})", trouble.as_ref().map_or_else(|| "no reason reported".into(), explain))
    };
    (!halted.is_empty()).then(|| Alert {
        reason: "AgentHalted",
        message: format!(
            "Halted agents: {}.",
            pods::format_names(halted.iter().map(describe).collect::<Vec<_>>().iter().map(String::as_str))
        ),
    })
}

/// Warns about applications that neither process nor permanently reject a command, which blocks all later
/// ones.
fn overdue(views: &[&AgentView]) -> Option<Alert> {
    let describe = |agent: &&AgentView| {
        let trouble = agent.lasting.iter().find(|trouble| trouble.reason == reason::APPLICATION_OVERDUE)?;
        Some(format!("{} ({})", agent.pod, trouble.message))
    };
    let overdue: Vec<String> = views.iter().filter_map(describe).collect();
    (!overdue.is_empty()).then(|| Alert {
        reason: "AgentOverdue",
        message: format!("Overdue agents: {}.", pods::format_names(overdue.iter().map(String::as_str))),
    })
}

/// Warns about agents whose next entry was trimmed from the log: halted ones, or new ones that need its
/// start.
fn trimmed(views: &[&AgentView], on_kafka: bool) -> Option<Alert> {
    let trimmed = reporting(views, "LogTrimmed");
    let kafka_advice = " To prevent unintended trimming, keep retention.ms and retention.bytes at -1 and \
                        do not run kafka-delete-records.";
    (!trimmed.is_empty()).then(|| Alert {
        reason: "LogTrimmed",
        message: format!(
            "The log no longer has the entries that these agents need: {}. Agents that are caught up keep \
             running. New pods need a snapshot that covers the missing entries, or else a new engine.{}",
            pods::format_names(trimmed.iter().map(String::as_str)),
            if on_kafka { kafka_advice } else { "" }
        ),
    })
}

/// Lists the agents whose last heartbeat has a trouble with this reason, each with its message.
fn reporting(views: &[&AgentView], reason: &str) -> Vec<String> {
    let describe = |agent: &&AgentView| {
        let trouble = agent.heartbeat.as_ref()?.troubles.iter().find(|trouble| trouble.reason == reason)?;
        Some(format!("{} ({})", agent.pod, trouble.message))
    };
    views.iter().filter_map(describe).collect()
}

/// Warns about applications whose outcomes during replay differ from their original ones.
fn not_deterministic(views: &[&AgentView]) -> Option<Alert> {
    let matching = reporting(views, "NotDeterministic");
    (!matching.is_empty()).then(|| Alert {
        reason: "Diverged",
        message: format!(
            "These agents produced different outcomes after a rebuild: {}.",
            pods::format_names(matching.iter().map(String::as_str))
        ),
    })
}

/// Warns about applications whose state changed without a command. This needs no second agent.
fn state_changed(views: &[&AgentView]) -> Option<Alert> {
    feature_warning(views, reason::STATE_CHANGED).map(|alert| Alert { reason: "Diverged", ..alert })
}

/// Warns about agents that differed from pods that are gone. Any other difference has a more precise warning.
fn disputed(views: &[&AgentView], view: &View) -> Option<Alert> {
    let is_unexplained = |agent: &&AgentView| {
        !matches!(view.agreement.get(&agent.class), Some(Agreement::Diverged { .. }))
            && agent.lasting.iter().all(|trouble| trouble.reason != reason::STATE_CHANGED)
    };
    let unexplained: Vec<_> = views.iter().copied().filter(is_unexplained).collect();
    feature_warning(&unexplained, reason::DISPUTED).map(|alert| Alert { reason: "Diverged", ..alert })
}

/// Warns about live agents whose requests Kafka rejects.
fn refused(views: &[&AgentView]) -> Option<Alert> {
    let describe = |agent: &&AgentView| {
        let trouble = agent.lasting.iter().find(|trouble| trouble.reason == reason::KAFKA_REFUSES)?;
        // Drop the broker's own text in parentheses, which changes between attempts.
        let brief = trouble.message.split(" (").next().unwrap_or_default();
        Some(format!("{} ({brief})", agent.pod))
    };
    let live = views.iter().filter(|agent| agent.liveness == Liveness::Live);
    let matching: Vec<String> = live.filter_map(describe).collect();
    (!matching.is_empty()).then(|| Alert {
        reason: reason::KAFKA_REFUSES,
        message: format!(
            "Kafka is rejecting requests from running agents: {}. Check their ACLs and the Secrets in \
             spec.kafka (see docs/how-to/kafka.md).",
            pods::format_names(matching.iter().map(String::as_str))
        ),
    })
}

/// Warns about live agents that keep reporting this reason.
fn feature_warning(views: &[&AgentView], reason: &'static str) -> Option<Alert> {
    let live = views.iter().filter(|agent| agent.liveness == Liveness::Live);
    let reports: Vec<_> = live
        .filter_map(|agent| Some((agent.pod.as_str(), agent.lasting.iter().find(|t| t.reason == reason)?)))
        .collect();
    let (_, first) = reports.first()?;
    let pods = pods::format_names(reports.iter().map(|(pod, _)| *pod));
    Some(Alert { reason, message: format!("{} Reported by {pods}.", first.message) })
}

fn diverged(class: &str, agreement: &Agreement, live: &[&Heartbeat]) -> Option<Alert> {
    let Agreement::Diverged { position, groups, difference } = agreement else { return None };
    let group = |(hash, pods): &(String, Vec<String>)| {
        let pods = pods::format_names(pods.iter().map(String::as_str));
        format!("{pods} has {}", hash.get(..8).unwrap_or(hash))
    };
    let hashes: Vec<&str> = groups.iter().map(|(hash, _)| hash.as_str()).collect();
    let groups: Vec<String> = groups.iter().map(group).collect();
    let command = |request: &Option<String>| {
        let request = request.as_ref().map(|request| format!(" ({request})"));
        format!("the command at position {position}{}", request.unwrap_or_default())
    };
    let responses = "If only a duration differs, list its field in the rule's digestIgnore. A differing ID, time or \
                     model's answer is usually part of the state, so make the application deterministic (see \
                     docs/troubleshooting.md#diverged).";
    let state = "Delete each pod whose state is wrong, one at a time, to rebuild it from the log.";
    let files = "Delete each pod whose files are wrong, one at a time, or list data that is not state in \
                 app.stateCheckIgnore. Files that differ from the first start need a resync.";
    let opaque_files = format!(
        "{files} An encrypted database, a pickle or a vector index can differ although its data is equal. For such a \
         file, replace app.volumeCheck with app.stateCheck and a path that returns the data."
    );
    let (what, advice) = match difference {
        Difference::Status(request) => {
            (format!("returned different statuses for {}", command(request)), state)
        }
        Difference::Body(request) => {
            (format!("returned different bodies for {}", command(request)), responses)
        }
        Difference::State(path) if path == file_state::VOLUME => {
            let parts = file_state::differing_parts(&hashes);
            let advice =
                if parts.iter().any(|part| part.table.is_none()) { opaque_files.as_str() } else { files };
            (format!("hold different data ({}) at position {position}", file_state::describe(&parts)), advice)
        }
        Difference::State(path) => {
            (format!("hold different state (GET {path}) at position {position}"), state)
        }
        Difference::Digest => {
            (format!("produced different outcomes at or before position {position}"), responses)
        }
    };
    let mut troubles =
        live.iter().filter(|heartbeat| heartbeat.class == class).flat_map(|heartbeat| &heartbeat.troubles);
    let suspect = if troubles.any(|trouble| trouble.reason == reason::DIRECT_CALL) {
        "Suspect the call that DirectCall names first, because each pod gets its own answer. "
    } else {
        ""
    };
    let message = format!("Agents of class {class} {what}: {}. {suspect}{advice}", groups.join(", "));
    Some(Alert { reason: "Diverged", message })
}

fn digests(view: &View) -> Digests {
    let all = || view.agreement.values();
    if all().any(|agreement| matches!(agreement, Agreement::Diverged { .. })) {
        Digests::Diverged
    } else if all().any(|agreement| *agreement == Agreement::Equal) {
        Digests::Equal
    } else {
        Digests::Unknown
    }
}

fn count(count: usize) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}

fn number(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

fn seconds(milliseconds: u64) -> String {
    format!("{}.{}s", milliseconds / 1000, milliseconds % 1000 / 100)
}

#[cfg(test)]
mod tests {
    use decree_wire::heartbeat::State;
    use decree_wire::position::Position;
    use serde_json::json;

    use super::*;
    use crate::remediation::detector::suspect;

    fn pod(uid: &str, ready: bool) -> Arc<Pod> {
        let pod = json!({
            "metadata": {"name": format!("opa-{uid}"), "uid": uid},
            "spec": {"containers": [], "initContainers": [{"name": "decree"}]},
            "status": {"conditions": [{"type": "Ready", "status": if ready { "True" } else { "False" }}]},
        });
        Arc::new(serde_json::from_value(pod).unwrap())
    }

    fn agent(uid: &str, liveness: Liveness, position: u64, lag_ms: u64) -> (String, AgentView) {
        let heartbeat = Heartbeat {
            pod: format!("opa-{uid}"),
            position: Some(Position(position)),
            head: Some(Position(10)),
            lag_ms: Some(lag_ms),
            ..suspect::example(uid)
        };
        let pod = heartbeat.pod.clone();
        let class = heartbeat.class.clone();
        (uid.into(), AgentView { pod, class, liveness, heartbeat: Some(heartbeat), lasting: vec![] })
    }

    #[test]
    fn paced_intervals_are_shown_until_the_configured_ones_apply_again() {
        let messages = |check_ms| {
            let intervals = decree_wire::pacing::Paced { check_ms, ..decree_wire::pacing::Paced::default() };
            let (uid, mut reporting) = agent("a", Liveness::Live, 9, 0);
            reporting.heartbeat.as_mut().unwrap().troubles.extend(intervals.report());
            let view = View { agents: [(uid, reporting)].into(), ..View::default() };
            let alerts = agents(&[pod("a", true)], &view, &BTreeMap::new(), true).alerts;
            alerts.iter().map(|alert| format!("{}: {}", alert.reason, alert.message)).collect::<Vec<_>>()
        };
        assert_eq!(
            messages(Some(40_000)),
            ["Paced: Class opa: To limit pauses, state checks are 40s apart."]
        );
        assert!(messages(None).is_empty());
    }

    #[test]
    fn a_disputed_agent_has_diverged_although_the_other_pod_is_gone() {
        let (uid, mut alone) = agent("a", Liveness::Live, 9, 0);
        alone.lasting = vec![Trouble { reason: reason::DISPUTED.into(), message: "It differed.".into() }];
        let view = View { agents: [(uid, alone)].into(), ..View::default() };
        let alert = agents(&[pod("a", true)], &view, &BTreeMap::new(), true).alerts.remove(0);
        assert_eq!((alert.reason, alert.message.as_str()), ("Diverged", "It differed. Reported by opa-a."));
    }

    #[test]
    fn an_agent_with_different_outcomes_after_a_rebuild_has_diverged() {
        let (uid, mut differs) = agent("a", Liveness::Live, 9, 0);
        if let Some(heartbeat) = &mut differs.heartbeat {
            let message = "it did not give the same responses".into();
            heartbeat.troubles = vec![Trouble { reason: "NotDeterministic".into(), message }];
        }
        let summary = agents(
            &[pod("a", true)],
            &View { agents: [(uid, differs)].into(), ..View::default() },
            &BTreeMap::new(),
            true,
        );
        assert_eq!(summary.alerts[0].reason, "Diverged");
        assert!(
            summary.alerts[0].message.contains("opa-a (it did not give"),
            "{}",
            summary.alerts[0].message
        );
    }

    #[test]
    fn kafka_rejections_of_live_agents_are_reported_with_a_stable_message() {
        let (uid, mut refused) = agent("a", Liveness::Live, 9, 0);
        let message = "describe topic t: b:1 do not take these credentials (after 3 ms)".into();
        refused.lasting = vec![Trouble { reason: "KafkaRefuses".into(), message }];
        let suspected = AgentView { liveness: Liveness::Suspect, ..refused.clone() };
        let alerts = |agent: AgentView| {
            let view = View { agents: [(uid.clone(), agent)].into(), ..View::default() };
            agents(&[pod("a", true)], &view, &BTreeMap::new(), true).alerts
        };
        let reported = alerts(refused);
        assert_eq!(reported[0].reason, "KafkaRefuses");
        assert!(reported[0].message.contains("opa-a (describe topic t: b:1 do not take these credentials)"));
        assert!(
            alerts(suspected).iter().all(|alert| alert.reason != "KafkaRefuses"),
            "a suspect agent's report is stale"
        );
    }

    #[test]
    fn suspect_agents_are_listed_and_their_positions_are_ignored() {
        let pods = [pod("a", true), pod("b", false)];
        let view = View {
            agents: [agent("a", Liveness::Live, 9, 250), agent("b", Liveness::Suspect, 1, 9000)].into(),
            ..View::default()
        };
        let summary = agents(&pods, &view, &BTreeMap::new(), true);
        assert_eq!(summary.agents.summary, "1/2");
        assert_eq!(summary.agents.suspect, 1);
        assert_eq!(summary.agents.slowest.unwrap().position, 9);
        assert_eq!((summary.head, summary.lag.as_deref()), (Some(10), Some("0.2s")));
        assert_eq!(summary.alerts[0].reason, "AgentSuspect");
        assert!(summary.alerts[0].message.contains("opa-b"));
        assert_eq!(summary.digests, Digests::Unknown);
    }

    #[test]
    fn an_agent_that_needs_trimmed_entries_is_listed_in_a_warning() {
        let (uid, mut behind) = agent("a", Liveness::Live, 4, 0);
        let trouble = Trouble { reason: "LogTrimmed".into(), message: "it begins at 9".into() };
        behind.heartbeat.as_mut().unwrap().troubles = vec![trouble];
        let other = agent("b", Liveness::Live, 9, 0);
        let view = View { agents: [(uid, behind), other].into(), ..View::default() };
        let pods = [pod("a", false), pod("b", true)];
        let poisoned = BTreeMap::new();
        for on_kafka in [true, false] {
            let summary = agents(&pods, &view, &poisoned, on_kafka);
            let [alert] = &summary.alerts[..] else { panic!("one alert, not {:?}", summary.alerts) };
            assert_eq!(alert.reason, "LogTrimmed");
            assert!(alert.message.contains("opa-a (it begins at 9)") && !alert.message.contains("opa-b"));
            assert_eq!(alert.message.contains("retention.ms"), on_kafka, "{}", alert.message);
        }
    }

    #[test]
    fn a_halted_agent_is_named_with_its_reason() {
        let (uid, mut halted) = agent("a", Liveness::Live, 4, 0);
        let heartbeat = halted.heartbeat.as_mut().unwrap();
        heartbeat.state = State::Halted;
        heartbeat.troubles = vec![Trouble { reason: "InDoubt".into(), message: "restart the pod".into() }];
        let summary = agents(
            &[pod("a", false)],
            &View { agents: [(uid, halted)].into(), ..View::default() },
            &BTreeMap::new(),
            true,
        );
        assert_eq!(summary.agents.halted, 1);
        assert_eq!(summary.alerts[0].message, "Halted agents: opa-a (InDoubt: restart the pod).");
    }

    #[test]
    fn an_overdue_application_is_reported_only_if_it_persists() {
        let (uid, mut overdue) = agent("a", Liveness::Live, 4, 0);
        let trouble =
            Trouble { reason: "ApplicationOverdue".into(), message: "position 5, it returned 429".into() };
        overdue.heartbeat.as_mut().unwrap().troubles = vec![trouble.clone()];
        let summary = |overdue: &AgentView| {
            let both = [(uid.clone(), overdue.clone()), agent("b", Liveness::Live, 9, 0)].into();
            let view = View { agents: both, ..View::default() };
            agents(&[pod("a", false), pod("b", true)], &view, &BTreeMap::new(), true).alerts
        };
        assert!(summary(&overdue).is_empty(), "the trouble has only just begun");
        overdue.lasting = vec![trouble];
        let alerts = summary(&overdue);
        let [alert] = &alerts[..] else { panic!("one alert, not {alerts:?}") };
        let reported = (alert.reason, alert.message.as_str());
        assert_eq!(reported, ("AgentOverdue", "Overdue agents: opa-a (position 5, it returned 429)."));
    }

    #[test]
    fn an_agent_whose_predecessors_crashed_on_a_command_counts_as_halted() {
        let view = View { agents: [agent("a", Liveness::Live, 4, 0)].into(), ..View::default() };
        let trouble = Trouble { reason: "Poisoned".into(), message: "position 5".into() };
        let summary = agents(&[pod("a", false)], &view, &[("a".into(), trouble.clone())].into(), true);
        assert_eq!(summary.agents.halted, 1);
        assert_eq!(
            (summary.alerts[0].reason, summary.alerts[0].message.as_str()),
            ("AgentHalted", "Halted agents: opa-a (Poisoned: position 5).")
        );
        assert_eq!(
            agents(&[], &view, &[("a".into(), trouble)].into(), true).agents.halted,
            0,
            "the pod is gone"
        );
    }

    #[test]
    fn the_engine_has_diverged_if_any_class_has() {
        let groups = vec![("aaaaaaaaaa".into(), vec!["x".into()]), ("b".into(), vec!["y".into()])];
        let agreement = [
            ("one".into(), Agreement::Equal),
            (
                "two".into(),
                Agreement::Diverged { position: Position(7), groups, difference: Difference::Digest },
            ),
        ];
        let summary =
            agents(&[], &View { agreement: agreement.into(), ..View::default() }, &BTreeMap::new(), true);
        assert_eq!(summary.digests, Digests::Diverged);
        assert!(summary.alerts[0].message.contains("class two"));
        assert!(summary.alerts[0].message.contains("x has aaaaaaaa, y has b"));
        assert!(summary.alerts[0].message.contains("at or before position 7"));
    }

    #[test]
    fn a_direct_call_is_the_first_suspect_of_a_divergence_in_its_class() {
        let troubles = vec![Trouble { reason: reason::DIRECT_CALL.into(), message: String::new() }];
        let heartbeat = Heartbeat { class: "one".into(), troubles, ..suspect::example("a") };
        let agreement =
            Agreement::Diverged { position: Position(7), groups: Vec::new(), difference: Difference::Digest };
        let is_named =
            |class| diverged(class, &agreement, &[&heartbeat]).unwrap().message.contains("DirectCall");
        assert!(is_named("one") && !is_named("two"));
    }

    #[test]
    fn overload_is_a_warning_while_an_agent_reports_it() {
        let warnings = |troubles| {
            let view = suspect::example_view([Heartbeat { troubles, ..suspect::example("a") }]);
            agents(&[pod("a", true)], &view, &BTreeMap::new(), true).alerts
        };
        let overloaded = Trouble { reason: reason::OVERLOADED.into(), message: String::new() };
        assert_eq!(warnings(vec![overloaded])[0].reason, "Overloaded");
        assert_eq!(warnings(vec![]), []);
    }

    #[test]
    fn snapshot_troubles_become_warnings_but_restoring_does_not() {
        let warnings = |reason: &str| {
            let troubles = vec![Trouble { reason: reason.into(), message: "Details.".into() }];
            let view = suspect::example_view([Heartbeat { troubles, ..suspect::example("a") }]);
            agents(&[pod("a", true)], &view, &BTreeMap::new(), true).alerts
        };
        for reason in ["SnapshotStoreUnavailable", "SnapshotFailed", "SnapshotDamaged", "ArchiveStalled"] {
            assert_eq!(warnings(reason), [Alert { reason, message: "Details. Reported by pod-a.".into() }]);
        }
        assert_eq!(warnings("Restoring"), []);
    }

    #[test]
    fn reasons_that_only_another_release_knows_become_no_warning() {
        let trouble = |reason: &str| Trouble { reason: reason.into(), message: "Details.".into() };
        let troubles = ["CallsNotNormalized", "InvalidAttributes", "SetsNotReclaimed"].map(trouble).into();
        let view = suspect::example_view([Heartbeat { troubles, ..suspect::example("a") }]);
        let summary = agents(&[pod("a", true)], &view, &BTreeMap::new(), true);
        assert_eq!((summary.agents.ready, summary.alerts), (1, vec![]));
    }
}
