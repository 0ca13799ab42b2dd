//! Decides whether this agent should receive traffic, and reports why not. No I/O.
//!
//! An unready pod leaves its Service. That helps if the fault is the pod's own, but makes an outage worse if every pod
//! has it. Unavailable brokers or a lost quorum therefore do not make an agent unready, which would also stop local
//! reads. Proposals fail, and the sidecar recovers when the backend does.
//!
//! This module sees only the agent itself. `lag` and `withdrawal` add the reasons that depend on the rest of the class.

use decree_wire::heartbeat::{State, Trouble};

use crate::agent::shutdown::Phase;
use crate::replica::{ApplicationHealth, Progress};

/// The inputs of the readiness decision.
#[derive(Clone, Copy, Debug)]
pub struct ReadinessInputs<'a> {
    /// The shutdown phase.
    pub phase: Phase,
    /// `Ok` if a valid sidecar configuration contains this agent's class.
    pub document: Result<(), &'a str>,
    /// What the local Raft member is waiting for, if anything.
    pub group: Option<&'a Trouble>,
    /// The replica's progress. `None` until the replica is opened.
    pub progress: Option<&'a Progress>,
}

/// Returns the reasons why the agent is not ready. Empty if it is ready.
///
/// Failures that affect all agents do not count. If Kafka is unavailable, for example, a ready agent stays
/// ready and keeps serving local reads.
pub fn unready(inputs: ReadinessInputs<'_>) -> Vec<Trouble> {
    let mut troubles = Vec::from_iter(draining(inputs.phase));
    let Some(progress) = inputs.progress else {
        troubles.push(waiting(inputs));
        return troubles;
    };
    troubles.extend(serving_blocker(progress));
    if let Some(unhealthy) = application(progress) {
        troubles.push(unhealthy);
    }
    troubles.dedup();
    troubles
}

/// Returns the reasons why a dedicated voter is not ready. Its readiness gate tells whether it has caught up.
pub(crate) fn unready_voter(inputs: ReadinessInputs<'_>, has_log: bool) -> Vec<Trouble> {
    draining(inputs.phase).into_iter().chain((!has_log).then(|| waiting(inputs))).collect()
}

fn draining(phase: Phase) -> Option<Trouble> {
    (phase != Phase::Running).then(|| trouble("Draining", "this agent is shutting down"))
}

/// Returns why the application must not serve requests: its state is behind the log or unknown.
pub fn serving_blocker(progress: &Progress) -> Option<Trouble> {
    let reported_or = |fallback: Trouble| Some(progress.trouble.clone().unwrap_or(fallback));
    match progress.state {
        State::Rebuilding => {
            reported_or(trouble("Rebuilding", "the application is being rebuilt from the log"))
        }
        // All agents halt at the same position, so reads continue and only proposals fail. A failing command
        // does not qualify: an agent cannot tell whether it fails everywhere, and one that halted alone would
        // serve stale state indefinitely.
        State::Halted if progress.shared && progress.reached => None,
        State::Halted => reported_or(trouble("Halted", "this agent has stopped applying")),
        State::Waiting | State::CatchingUp | State::Running | State::Draining if !progress.reached => {
            reported_or(catching_up(progress))
        }
        State::Waiting | State::CatchingUp | State::Running | State::Draining => None,
    }
}

/// Returns all current problems, including those that do not affect readiness.
pub fn troubles(inputs: ReadinessInputs<'_>, stale_document: Option<&str>) -> Vec<Trouble> {
    with_warnings(unready(inputs), inputs, stale_document)
}

/// Adds the problems that do not affect readiness to those that do.
pub(crate) fn with_warnings(
    mut troubles: Vec<Trouble>,
    inputs: ReadinessInputs<'_>,
    stale_document: Option<&str>,
) -> Vec<Trouble> {
    let mut add = |problem: Trouble| {
        if !troubles.contains(&problem) {
            troubles.push(problem);
        }
    };
    if let Some(progress) = inputs.progress {
        for problem in progress.trouble.iter().chain(&progress.suspicion).chain(&progress.warnings) {
            add(problem.clone());
        }
        if let ApplicationHealth::Overdue(problem) | ApplicationHealth::Refusing(problem) =
            &progress.application
        {
            add(problem.clone());
        }
    }
    if let (Some(fault), Ok(())) = (stale_document, inputs.document) {
        add(trouble("DocumentRefused", &format!("{fault}; the last valid configuration stays in use")));
    }
    troubles
}

fn waiting(inputs: ReadinessInputs<'_>) -> Trouble {
    match (inputs.document, inputs.group) {
        (Err(why), _) => trouble("WaitingForDocument", why),
        (Ok(()), Some(group_trouble)) => group_trouble.clone(),
        (Ok(()), None) => trouble("Starting", "the replica is starting"),
    }
}

fn catching_up(progress: &Progress) -> Trouble {
    match progress.start_head {
        Some(head) => {
            let remaining =
                progress.remaining_ms.map(|ms| format!(", about {} s remaining", ms.div_ceil(1000)));
            let next = progress.next;
            let remaining = remaining.unwrap_or_default();
            let message =
                format!("catching up: at position {next} of {head} (the head at startup){remaining}");
            trouble("CatchingUp", &message)
        }
        None => trouble("WaitingForLog", "waiting for the backend to report the head of the log"),
    }
}

/// A slow or refused delivery does not affect readiness by itself. The same command may affect every agent, and
/// reads still work. The `lag` module finds out whether it does.
fn application(progress: &Progress) -> Option<Trouble> {
    match &progress.application {
        ApplicationHealth::Healthy | ApplicationHealth::Overdue(_) | ApplicationHealth::Refusing(_) => None,
        ApplicationHealth::Unwell(unhealthy) => Some(unhealthy.clone()),
        ApplicationHealth::Unknown => {
            Some(trouble("WaitingForApplication", "the application's health is not known yet"))
        }
    }
}

fn trouble(reason: &str, message: &str) -> Trouble {
    Trouble { reason: reason.into(), message: message.into() }
}

#[cfg(test)]
mod tests {
    use decree_wire::position::Position;

    use super::*;

    fn healthy() -> Progress {
        Progress {
            state: State::Running,
            reached: true,
            application: ApplicationHealth::Healthy,
            ..Progress::default()
        }
    }

    fn reasons(phase: Phase, progress: Option<&Progress>) -> Vec<String> {
        unready(ReadinessInputs { phase, document: Ok(()), group: None, progress })
            .into_iter()
            .map(|t| t.reason)
            .collect()
    }

    #[test]
    fn an_agent_is_ready_once_it_reaches_the_head_seen_at_startup() {
        assert!(reasons(Phase::Running, Some(&healthy())).is_empty());
        let behind =
            Progress { state: State::CatchingUp, reached: false, start_head: Some(Position(9)), ..healthy() };
        assert_eq!(reasons(Phase::Running, Some(&behind)), ["CatchingUp"]);
        let paced = Progress { remaining_ms: Some(89_100), ..behind };
        assert!(
            serving_blocker(&paced).unwrap().message.ends_with("startup), about 90 s remaining"),
            "{paced:?}"
        );
    }

    #[test]
    fn an_unreachable_log_is_reported_but_does_not_affect_readiness() {
        let unreachable =
            Progress { trouble: Some(trouble("LogUnreachable", "…")), lag: None, end: None, ..healthy() };
        assert!(reasons(Phase::Running, Some(&unreachable)).is_empty());
        let inputs = ReadinessInputs {
            phase: Phase::Running,
            document: Ok(()),
            group: None,
            progress: Some(&unreachable),
        };
        assert_eq!(troubles(inputs, Some("no JSON")).len(), 2, "still reported");
    }

    #[test]
    fn a_ready_agent_stays_ready_when_the_log_is_replaced_or_missing() {
        let replaced = Some(trouble("LogReplaced", "…"));
        let halted = Progress { state: State::Halted, shared: true, trouble: replaced, ..healthy() };
        assert!(reasons(Phase::Running, Some(&halted)).is_empty());
        let inputs =
            ReadinessInputs { phase: Phase::Running, document: Ok(()), group: None, progress: Some(&halted) };
        assert_eq!(troubles(inputs, None)[0].reason, "LogReplaced", "still reported");
        for other in
            [Progress { reached: false, ..halted.clone() }, Progress { shared: false, ..halted.clone() }]
        {
            assert_eq!(reasons(Phase::Running, Some(&other)), ["LogReplaced"], "{other:?}");
        }
        let missing = Progress { trouble: Some(trouble("LogMissing", "…")), ..healthy() };
        assert!(reasons(Phase::Running, Some(&missing)).is_empty());
        let unhealthy = ApplicationHealth::Unwell(trouble("ApplicationUnreachable", "…"));
        let unhealthy = Progress { application: unhealthy, ..halted };
        assert_eq!(reasons(Phase::Running, Some(&unhealthy)), ["ApplicationUnreachable"]);
    }

    #[test]
    fn local_failures_make_an_agent_unready_but_slow_deliveries_do_not() {
        for reason in ["LogTrimmed", "Poisoned", "UnknownControl"] {
            let halted =
                Progress { state: State::Halted, trouble: Some(trouble(reason, "…")), ..healthy() };
            assert_eq!(reasons(Phase::Running, Some(&halted)), [reason]);
        }
        let halted = Progress { state: State::Halted, trouble: Some(trouble("InDoubt", "…")), ..healthy() };
        assert_eq!(reasons(Phase::Running, Some(&halted)), ["InDoubt"]);
        let unhealthy = Progress {
            application: ApplicationHealth::Unwell(trouble("ApplicationUnreachable", "…")),
            ..healthy()
        };
        assert_eq!(reasons(Phase::Running, Some(&unhealthy)), ["ApplicationUnreachable"]);
        let overdue =
            Progress { application: ApplicationHealth::Overdue(trouble("Overdue", "…")), ..healthy() };
        assert!(reasons(Phase::Running, Some(&overdue)).is_empty());
        let refusing = ApplicationHealth::Refusing(trouble("ApplicationNotProcessing", "…"));
        let refusing = Progress { application: refusing, ..healthy() };
        assert!(reasons(Phase::Running, Some(&refusing)).is_empty());
        let inputs = ReadinessInputs {
            phase: Phase::Running,
            document: Ok(()),
            group: None,
            progress: Some(&refusing),
        };
        assert_eq!(troubles(inputs, None)[0].reason, "ApplicationNotProcessing", "still reported");
        assert_eq!(reasons(Phase::Draining, Some(&healthy())), ["Draining"]);
        assert_eq!(reasons(Phase::Running, None), ["Starting"]);
    }

    #[test]
    fn without_a_log_the_agent_reports_what_its_raft_member_waits_for() {
        let waiting = trouble("WaitingForGroup", "…");
        let inputs = ReadinessInputs {
            phase: Phase::Running,
            document: Ok(()),
            group: Some(&waiting),
            progress: None,
        };
        assert_eq!(unready(inputs), std::slice::from_ref(&waiting));
        let unknown = ReadinessInputs { document: Err("…"), ..inputs };
        assert_eq!(unready(unknown)[0].reason, "WaitingForDocument");
    }
}
