//! Selects the agents to restart for lag, from those whose lag the failure detector reports as sustained.
//! No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use decree_wire::heartbeat::{Heartbeat, reason};

use super::detector::lag_window::{SustainedLag, lag_of};
use super::detector::suspect::{AgentView, Liveness, View};
use super::evict::Cause;
use crate::model::spec::{Class, Engine};

#[cfg(test)]
mod slow_pod_tests;

/// Requeue delay while an agent has a sustained lag. Nothing else triggers a reconcile when its delivery
/// becomes overdue, or when the rest of its class catches up.
pub(crate) const RECHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The agents to evict for their lag, by pod UID. `backend_up` is whether the backend is known to work.
pub(crate) fn evictions(engine: &Engine, view: &View, backend_up: bool) -> BTreeMap<String, Cause> {
    if !backend_up {
        return BTreeMap::new();
    }
    let Some(max_lag) = engine.max_lag else { return BTreeMap::new() };
    let cause = |uid: &String, sustained: &SustainedLag| {
        let agent = view.agents.get(uid)?;
        let class = engine.classes.iter().find(|class| class.name == agent.class)?;
        let restart =
            class_keeps_up(class, view, max_lag) && !is_excused(class, agent.heartbeat.as_ref()?, sustained);
        restart.then(|| Cause {
            // Conditions show this text, so it must not contain the changing lag.
            why: format!(
                "its lag stays above spec.failureDetection.maxLag ({max_lag:?}) and is not shrinking"
            ),
            bare: false,
            doubt: None,
            lag: Some(sustained.lag),
        })
    };
    view.lagging.iter().filter_map(|(uid, sustained)| Some((uid.clone(), cause(uid, sustained)?))).collect()
}

/// The pod UIDs of the agents that fall behind although their applications finish commands.
pub(crate) fn slow_agents(engine: &Engine, view: &View) -> BTreeSet<String> {
    let is_slow = |agent: &AgentView| {
        let class = engine.classes.iter().find(|class| class.name == agent.class);
        class.zip(agent.heartbeat.as_ref()).is_some_and(|(class, heartbeat)| !is_overdue(class, heartbeat))
    };
    view.lagging.keys().filter(|uid| view.agents.get(*uid).is_some_and(is_slow)).cloned().collect()
}

/// Whether at least half of the class is known to keep up. Otherwise the load or the backend is the likely
/// cause, and a restart would only remove capacity. This also protects the only active agent of a class.
fn class_keeps_up(class: &Class, view: &View, max_lag: Duration) -> bool {
    let keeps_up = |agent: &&AgentView| {
        let lag = agent.heartbeat.as_ref().and_then(lag_of);
        agent.liveness == Liveness::Live && lag.is_some_and(|lag| lag <= max_lag)
    };
    let agents = || view.agents.values().filter(|agent| agent.class == class.name && agent.is_active());
    agents().filter(keeps_up).count() * 2 >= agents().count()
}

/// Whether the lag may come from a delivery that is allowed to take this long. After such a delivery, the agent
/// gets a whole window to start catching up.
fn is_excused(class: &Class, heartbeat: &Heartbeat, sustained: &SustainedLag) -> bool {
    !is_overdue(class, heartbeat) && sustained.slow_delivery
}

fn is_overdue(class: &Class, heartbeat: &Heartbeat) -> bool {
    heartbeat.delivery_ms.is_some_and(|age| Duration::from_millis(age) >= class.overdue_after)
        || heartbeat.troubles.iter().any(|trouble| trouble.reason == reason::APPLICATION_OVERDUE)
}

#[cfg(test)]
mod tests {
    use decree_wire::heartbeat::Trouble;

    use super::*;
    use crate::model::spec::example;
    use crate::remediation::detector::suspect;

    fn engine() -> Engine {
        Engine { max_lag: Some(Duration::from_secs(5)), ..example() }
    }

    fn agent(uid: &str, lag_ms: Option<u64>) -> Heartbeat {
        Heartbeat { lag_ms, ..suspect::example(uid) }
    }

    /// The agent `a` with a sustained lag, and others with these lags.
    fn view(lagging: Heartbeat, slow_delivery: bool, others: &[Option<u64>]) -> View {
        let others = others.iter().enumerate().map(|(number, lag)| agent(&number.to_string(), *lag));
        let sustained = SustainedLag { lag: Duration::from_secs(40), slow_delivery };
        View { lagging: [("a".into(), sustained)].into(), ..suspect::example_view(others.chain([lagging])) }
    }

    fn evicts(view: &View) -> bool {
        evictions(&engine(), view, true).contains_key("a")
    }

    #[test]
    fn an_agent_is_restarted_only_while_half_of_its_class_keeps_up() {
        let among = |others: &[Option<u64>]| view(agent("a", Some(40_000)), false, others);
        assert!(evicts(&among(&[Some(0), Some(0)])) && evicts(&among(&[Some(0)])));
        assert!(!evicts(&among(&[])) && !evicts(&among(&[Some(0), Some(9000)])) && !evicts(&among(&[None])));
        let mut unknown = among(&[Some(0)]);
        unknown.agents.get_mut("0").unwrap().liveness = Liveness::Unknown;
        assert!(!evicts(&unknown));
    }

    #[test]
    fn nothing_is_restarted_without_max_lag_or_a_working_backend() {
        let view = view(agent("a", Some(40_000)), false, &[Some(0)]);
        assert!(
            evictions(&example(), &view, true).is_empty() && evictions(&engine(), &view, false).is_empty()
        );
        let cause = &evictions(&engine(), &view, true)["a"];
        assert!(cause.why.contains("maxLag (5s)") && cause.lag == Some(Duration::from_secs(40)), "{cause:?}");
    }

    #[test]
    fn a_slow_delivery_is_excused_until_it_is_overdue() {
        let delivering = |age| {
            let heartbeat = Heartbeat { delivery_ms: Some(age), ready: false, ..agent("a", Some(age)) };
            view(heartbeat, true, &[Some(0)])
        };
        assert!(!evicts(&delivering(29_999)) && evicts(&delivering(30_000)));
    }

    #[test]
    fn a_slow_delivery_is_not_excused_once_the_agent_reports_an_overdue_application() {
        let mut heartbeat = agent("a", Some(40_000));
        assert!(!evicts(&view(heartbeat.clone(), true, &[Some(0)])));
        heartbeat
            .troubles
            .push(Trouble { reason: reason::APPLICATION_OVERDUE.into(), message: String::new() });
        assert!(evicts(&view(heartbeat, true, &[Some(0)])));
    }

    #[test]
    fn retired_agents_count_neither_for_nor_against_a_restart() {
        let beside_retired = |active: &[Option<u64>], lag_ms| {
            let retired = |uid| Heartbeat {
                lag_ms,
                ..suspect::example_with_rollout(uid, serde_json::json!({"role": "Retired"}))
            };
            let mut view = view(agent("a", Some(40_000)), false, active);
            view.agents.extend(suspect::example_view(["x", "y"].map(retired)).agents);
            evicts(&view)
        };
        assert!(beside_retired(&[Some(0)], None) && !beside_retired(&[], Some(0)));
    }

    #[test]
    fn a_keyed_command_that_is_overdue_in_every_agent_restarts_none() {
        let overdue = Trouble { reason: reason::APPLICATION_OVERDUE.into(), message: String::new() };
        let hung = |uid| Heartbeat {
            delivery_ms: Some(50_000),
            troubles: vec![overdue.clone()],
            ..agent(uid, Some(0))
        };
        let mut view = view(hung("a"), true, &[Some(0)]);
        assert!(evicts(&view));
        view.agents.get_mut("0").unwrap().heartbeat = Some(hung("0"));
        assert!(!evicts(&view));
    }
}
