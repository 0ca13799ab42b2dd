//! Decides when the log's settings become read-only, and reports that. No I/O.
//!
//! A client that waits only for the commit could be acknowledged for a command that the settings make void. They are
//! therefore appended only after every agent has stopped its writes. The condition becomes true once the agents have
//! reached them, because until then an earlier command may still record a call.
//!
//! Subscriptions go on turning events into commands after those settings. No more can follow once every class has
//! applied the last such command that anyone reports, and has its own events in the log.

use std::sync::Arc;
use std::time::Duration;

use decree_wire::heartbeat::State;
use decree_wire::heartbeat::reason::READ_ONLY;
use decree_wire::position::Position;
use decree_wire::settings::Settings;
use k8s_openapi::api::core::v1::Pod;

use crate::controller::conditions::{READ_ONLY_PENDING, is_true};
use crate::controller::engine::observed::Fetched;
use crate::kubernetes::pods;
use crate::model::conditions::Alert;
use crate::model::import;
use crate::remediation::detector::suspect::{AgentView, Liveness};

const RECHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The settings with writes allowed.
pub(super) fn writable(mut settings: Settings) -> Settings {
    settings.change_engine_settings(|engine| engine.read_only = false);
    settings
}

/// Postpones `read_only` while an agent may still write. It stays on once the effective settings have it, which
/// `is_in_effect` tells if they are known. `effective_at` is their position in a group, or their offset in a topic.
pub(super) fn await_agents(
    wanted: Settings,
    fetched: &Fetched,
    is_in_effect: Option<bool>,
    effective_at: u64,
    alerts: &mut Vec<Alert>,
) -> Settings {
    if !fetched.object.spec.read_only || is_in_effect == Some(true) {
        alerts.extend(fetched.object.spec.read_only.then(|| await_commands(fetched, effective_at)));
        return wanted;
    }
    let obstacle = obstacle(fetched);
    let wanted = if obstacle.is_some() { writable(wanted) } else { wanted };
    alerts.extend(is_in_effect.map(|_| pending(obstacle)));
    wanted
}

/// The condition of a log whose settings at `effective_at` are read-only. Once true, it stays true.
fn await_commands(fetched: &Fetched, effective_at: u64) -> Alert {
    let spec = &fetched.object.spec;
    let shift = match import::first_position(spec) {
        Some(first) if spec.consensus_group.is_none() => first.0,
        _ => 0,
    };
    let agents = || running(fetched).filter_map(|pod| agent_of(fetched, pod));
    let reports = agents().flat_map(|agent| &agent.heartbeat).flat_map(|heartbeat| &heartbeat.subscriptions);
    let last_commands = reports.filter_map(|report| report.last_command);
    let end = last_commands.fold(Position(effective_at.saturating_add(shift)), Ord::max);
    let is_finished = |agent: &AgentView| {
        agent.heartbeat.as_ref().is_some_and(|heartbeat| {
            heartbeat.position >= Some(end) && heartbeat.subscriptions.iter().all(|report| report.drained)
        })
    };
    let is_class_finished = |class: &str| agents().any(|agent| agent.class == class && is_finished(agent));
    // An agent that starts or rebuilds gets the responses that another one of its class has recorded.
    let is_awaited = |agent: &AgentView| {
        let is_running = agent.liveness == Liveness::Live
            && agent.heartbeat.as_ref().is_some_and(|heartbeat| heartbeat.state == State::Running);
        let is_spare =
            agent.is_idle() && agents().any(|other| other.class == agent.class && !other.is_idle());
        !is_spare
            && !is_finished(agent)
            && agent.halted().is_none()
            && (is_running || !is_class_finished(&agent.class))
    };
    if let Some(names) = pod_names(fetched, is_awaited)
        && !was_in_effect(fetched)
    {
        let work = match spec.subscriptions.is_empty() {
            true => format!("the commands before position {end}"),
            false => "their commands and append their events".into(),
        };
        return pending(Some(format!(
            "Waiting for {names} to finish {work}. If this persists, check these pods and the other conditions."
        )));
    }
    let halted = agents().filter(|agent| agent.halted().is_some() && !is_class_finished(&agent.class));
    let halted = pods::format_names(halted.map(|agent| agent.class.as_str()));
    let mut alert = in_effect();
    if !halted.is_empty() {
        alert.message +=
            &format!(" These classes are halted, and have not finished their commands: {halted}.");
    }
    alert
}

/// When to reconcile again for a pending condition. The agents' positions do not trigger that.
pub(crate) fn recheck(alerts: &[Alert]) -> Option<Duration> {
    alerts.iter().any(|alert| alert.reason == READ_ONLY_PENDING).then_some(RECHECK_INTERVAL)
}

/// Reports the condition if this round has not found the effective settings. It stays true if it was.
pub(crate) fn keep_condition(fetched: &Fetched, alerts: &mut Vec<Alert>) {
    let is_reported = alerts.iter().any(|alert| [READ_ONLY, READ_ONLY_PENDING].contains(&alert.reason));
    if fetched.object.spec.read_only && !is_reported {
        alerts.push(if was_in_effect(fetched) { in_effect() } else { pending(obstacle(fetched)) });
    }
}

/// Whether the stored status has the condition `ReadOnly=True`.
pub(super) fn was_in_effect(fetched: &Fetched) -> bool {
    fetched.object.status.as_ref().is_some_and(|status| is_true(&status.conditions, READ_ONLY))
}

/// The pods whose sidecar may be running. Terminating ones count. Unscheduled ones will start with the new
/// configuration.
pub(super) fn running(fetched: &Fetched) -> impl Iterator<Item = &Pod> {
    let all = fetched.pods.iter().map(Arc::as_ref);
    all.filter(|pod| pods::is_injected(pod) && !pods::is_terminal(pod) && !pods::is_unscheduled(pod))
}

/// Says what the settings wait for, if anything.
fn obstacle(fetched: &Fetched) -> Option<String> {
    if fetched.object.spec.conflict_free.is_some() && running(fetched).next().is_none() {
        return Some("Redis may hold updates that are not in the log. Start a pod to append them.".into());
    }
    let names = pod_names(fetched, |agent| !agent.has_stopped_writes())?;
    Some(format!(
        "Waiting for {names} to stop writing. If this persists, check these pods and the other conditions."
    ))
}

fn agent_of<'a>(fetched: &'a Fetched, pod: &Pod) -> Option<&'a AgentView> {
    fetched.view.agents.get(pod.metadata.uid.as_ref()?)
}

/// Lists the running pods whose agent is unknown or awaited, if there are any.
fn pod_names(fetched: &Fetched, is_awaited: impl Fn(&AgentView) -> bool) -> Option<String> {
    let awaited = running(fetched).filter(|pod| agent_of(fetched, pod).is_none_or(&is_awaited));
    let names: Vec<&str> = awaited.map(|pod| pod.metadata.name.as_deref().unwrap_or_default()).collect();
    (!names.is_empty()).then(|| pods::format_names(names))
}

fn in_effect() -> Alert {
    let message = "The log accepts no new commands. Remove spec.readOnly to accept writes again.";
    Alert { reason: READ_ONLY, message: message.into() }
}

fn pending(obstacle: Option<String>) -> Alert {
    let message = obstacle.unwrap_or_else(|| "Waiting for the read-only settings to be in the log.".into());
    Alert { reason: READ_ONLY_PENDING, message }
}

#[cfg(test)]
mod tests {
    use decree_crds::engine::status::SettingsStatus;
    use decree_wire::heartbeat::{Heartbeat, Trouble, reason};
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use k8s_openapi::jiff::Timestamp;
    use serde_json::json;

    use super::super::tests::{action_names, appended, importing, with_last_settings};
    use super::super::{Plan, plan, settings};
    use super::*;
    use crate::controller::conditions;
    use crate::model::spec::{Engine, example};
    use crate::remediation::detector::suspect::{self, example_view};

    fn engine() -> Engine {
        let mut engine = example();
        engine.classes[0].settings.extensions.read_only = true;
        engine
    }

    fn read_only() -> Settings {
        engine().settings("cluster")
    }

    fn old_log() -> Settings {
        Settings { level: None, ..example().settings("cluster") }
    }

    /// A log whose last settings are `effective`, and agents with these names that have stopped writing or not.
    fn observed(effective: Settings, agents: &[(&str, bool)]) -> Fetched {
        let mut state = with_last_settings(effective);
        state.object.spec.read_only = true;
        state.pods = agents.iter().map(|(name, _)| Arc::new(pods::example(name, true))).collect();
        state.view = example_view(agents.iter().map(|(name, has_stopped)| {
            let report = || Trouble { reason: reason::WRITES_STOPPED.into(), message: String::new() };
            let troubles = has_stopped.then(report).into_iter().collect();
            Heartbeat { troubles, position: Some(Position(5)), ..suspect::example(&format!("uid-{name}")) }
        }));
        state
    }

    fn condition(mut plan: Plan, state: &Fetched) -> Alert {
        keep_condition(state, &mut plan.alerts);
        let [alert] = &plan.alerts[..] else { panic!("{plan:?}") };
        alert.clone()
    }

    #[test]
    fn the_settings_become_read_only_once_every_running_pod_has_stopped_writing() {
        let waiting = observed(old_log(), &[("a", true), ("b", false)]);
        assert_eq!(appended(&plan(&engine(), &waiting)), Some(writable(read_only())), "only the level rises");

        let stopped = || observed(writable(read_only()), &[("a", true), ("b", true)]);
        let mut silent = stopped();
        let mut terminating = stopped();
        silent.view.agents.get_mut("uid-b").unwrap().liveness = Liveness::Suspect;
        terminating.view.agents.remove("uid-b");
        Arc::make_mut(&mut terminating.pods[1]).metadata.deletion_timestamp =
            Some(Time(Timestamp::UNIX_EPOCH));
        for state in [observed(writable(read_only()), &[("a", true), ("b", false)]), silent, terminating] {
            let planned = plan(&engine(), &state);
            assert_eq!(appended(&planned), None);
            let alert = condition(planned, &state);
            assert!(
                alert.reason == READ_ONLY_PENDING && alert.message.starts_with("Waiting for b to"),
                "{alert:?}"
            );
        }
        let planned = plan(&engine(), &stopped());
        assert_eq!(appended(&planned), Some(read_only()));
        assert_eq!(condition(planned, &stopped()).reason, READ_ONLY_PENDING, "not read back yet");
    }

    /// A log that is read-only from position 5, and agents `a` and `b` with these classes, states and positions.
    fn finishing(agents: [(&str, State, u64); 2]) -> Fetched {
        let mut fetched = observed(read_only(), &[("a", true), ("b", true)]);
        for (agent, (class, state, position)) in fetched.view.agents.values_mut().zip(agents) {
            let heartbeat = agent.heartbeat.as_mut().unwrap();
            agent.class = class.into();
            heartbeat.state = state;
            heartbeat.position = Some(Position(position));
        }
        fetched
    }

    #[test]
    fn the_condition_waits_for_the_commands_of_running_agents_and_names_halted_classes() {
        for (other, reason, words) in [
            (("opa", State::Running, 3), READ_ONLY_PENDING, "Waiting for b to finish"),
            (("audit", State::Rebuilding, 3), READ_ONLY_PENDING, "Waiting for b to finish"),
            (("audit", State::Halted, 3), READ_ONLY, "have not finished their commands: audit."),
        ] {
            let state = finishing([("opa", State::Running, 5), other]);
            let alert = condition(plan(&engine(), &state), &state);
            assert!(alert.reason == reason && alert.message.contains(words), "{other:?}: {alert:?}");
            assert_eq!(recheck(&[alert]).is_some(), reason == READ_ONLY_PENDING);
        }
        for other in [("audit", State::Running, 5), ("opa", State::Rebuilding, 3), ("opa", State::Halted, 3)]
        {
            let state = finishing([("opa", State::Running, 5), other]);
            assert_eq!(condition(plan(&engine(), &state), &state), in_effect(), "{other:?}");
        }
    }

    #[test]
    fn the_condition_waits_for_subscriptions_to_drain_but_not_for_an_endpoint() {
        for (report, receiver_at, expected) in [
            ("{drained: false}", 9, "Waiting for a to"),
            ("{drained: true, lastCommand: 9}", 8, "Waiting for b to"),
            ("{drained: true, lastCommand: 10}", 10, "Waiting for a to"),
            ("{drained: true, lastCommand: 9}", 9, "The log accepts no"),
            ("{drained: true, backlog: 7, full: true}", 5, "The log accepts no"),
        ] {
            let mut state = finishing([("opa", State::Running, 9), ("audit", State::Running, receiver_at)]);
            let source = state.view.agents.get_mut("uid-a").unwrap().heartbeat.as_mut().unwrap();
            source.subscriptions = vec![serde_yaml::from_str(report).unwrap()];
            let message = await_commands(&state, 5).message;
            assert!(message.starts_with(expected), "{report}: {message}");
        }
    }

    #[test]
    fn the_wait_includes_the_first_position_of_an_imported_topic_and_is_not_repeated() {
        let mut state =
            importing(Some(700), finishing([("opa", State::Running, 705), ("opa", State::Running, 704)]));
        assert!(
            await_commands(&state, 5).message.contains("for b to finish the commands before position 705")
        );
        state.object.status.get_or_insert_default().conditions = conditions::example(&[(READ_ONLY, "True")]);
        assert_eq!(await_commands(&state, 5), in_effect());
    }

    #[test]
    fn an_engine_without_pods_becomes_read_only_unless_it_has_counters() {
        let mut state = observed(old_log(), &[]);
        // No pod says that it supports a higher level.
        let read_only = || Settings { level: Some(decree_wire::OLDEST_WRITTEN_LEVEL), ..read_only() };
        assert_eq!(appended(&plan(&engine(), &state)), Some(read_only()));
        state.object.spec.conflict_free =
            Some(serde_json::from_value(json!({"redis": {"url": "redis://redis"}})).unwrap());
        assert_eq!(appended(&plan(&engine(), &state)), Some(writable(read_only())));
    }

    #[test]
    fn read_only_settings_stay_whatever_the_agents_report_until_the_spec_changes() {
        let mut state = observed(read_only(), &[("a", false)]);
        let found = plan(&engine(), &state);
        assert_eq!(appended(&found), None);
        state.object.status.get_or_insert_default().topic.clone_from(&found.topic);
        assert_eq!(condition(found, &state), in_effect());

        let mut changed = engine();
        changed.classes[0].settings.max_attempts = 3;
        assert_eq!(appended(&plan(&changed, &state)), Some(changed.settings("cluster")));

        // The operator restarts.
        let scan = state.read.take();
        let restarted = plan(&engine(), &state);
        assert_eq!(action_names(&restarted), ["secret", "hurry", "service"]);
        assert_eq!(condition(restarted, &state), in_effect());

        // It renews the settings for a trim, and restarts again.
        let status = state.object.status.as_mut().unwrap();
        status.conditions = conditions::example(&[(READ_ONLY, "True")]);
        let topic = status.topic.as_mut().unwrap();
        topic.settings = topic.settings.take().map(SettingsStatus::invalidated);
        let scanning = plan(&engine(), &state);
        assert_eq!(action_names(&scanning).last(), Some(&"read"));
        assert_eq!(condition(scanning, &state), in_effect());
        state.read = scan;
        assert_eq!(appended(&plan(&engine(), &state)), None);

        state.object.spec.read_only = false;
        let mut released = plan(&example(), &state);
        keep_condition(&state, &mut released.alerts);
        assert_eq!((appended(&released), released.alerts), (Some(writable(read_only())), vec![]));
    }

    #[test]
    fn an_old_log_stays_read_only_while_it_waits_for_its_level() {
        let mut state = observed(Settings { level: Some(10), ..read_only() }, &[("a", true)]);
        state.view.agents.get_mut("uid-a").unwrap().heartbeat.as_mut().unwrap().level = 21;
        let planned = plan(&engine(), &state);
        assert_eq!(appended(&planned), None);
        assert!(planned.alerts.contains(&in_effect()), "{planned:?}");
    }

    #[test]
    fn the_first_settings_are_never_read_only() {
        let mut state = observed(read_only(), &[("a", true)]);
        state.object.spec.import = Some(Default::default());
        assert_eq!(settings::first_settings(&engine(), &state), writable(read_only()));
    }

    #[test]
    fn a_standby_agent_of_a_halted_class_is_not_awaited() {
        let mut state = finishing([("opa", State::Halted, 3), ("opa", State::Waiting, 0)]);
        assert_eq!(await_commands(&state, 5).reason, READ_ONLY_PENDING);
        let standby = state.view.agents.values_mut().find(|agent| agent.halted().is_none()).unwrap();
        standby.heartbeat.as_mut().unwrap().rollout = serde_yaml::from_str("role: Standby").unwrap();
        assert_eq!(await_commands(&state, 5).reason, READ_ONLY);
    }
}
