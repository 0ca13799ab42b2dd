//! Plans the skipping of poison commands. No I/O.
//!
//! 1. An administrator requests a skip by annotation, or `app.onPoison` requests it for a command that blocks
//!    a whole class.
//! 2. The command is held: no agent delivers it any more.
//! 3. Once every agent has reported that it has not applied the command, it is skipped permanently, unless a
//!    class that receives it could then no longer be rebuilt.

mod audience;
mod automatic;
mod handovers;
mod log;

use std::collections::BTreeSet;

use decree_crds::engine::DecisionEngineSpec;
use decree_crds::engine::agents::Digest;
use decree_crds::engine::status::PlaceStatus;
use decree_crds::engine::status::RefusedSkipStatus;
use decree_crds::labels;
use decree_wire::ancestor;
use decree_wire::document::skips::{Place, Skips, Withheld};
use decree_wire::heartbeat::{Heartbeat, reason};
use decree_wire::position::{Incarnation, Position};
use decree_wire::shown::truncate;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

pub(crate) use self::audience::record_unaffected;
use self::automatic::automatic_skip;
pub use self::log::Log;
use super::action::Plan;
use super::snapshots;
use crate::controller::engine::observed::Fetched;
use crate::kubernetes::pods;
use crate::model::conditions::Alert;
use crate::model::skip::{Refusal, affected};
use crate::model::spec::{Backend, Engine};
use crate::remediation::detector::suspect::AgentView;
use crate::remediation::poison;

/// The result of one planning step.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SkipPlan {
    /// The skip state to write to the sidecar configuration.
    pub skips: Skips,
    /// Warnings to report as conditions.
    pub alerts: Vec<Alert>,
}

/// Returns the next skip state, and adds its warnings and status fields to the plan.
pub(crate) fn plan(
    engine: &Engine,
    fetched: &Fetched,
    stored: &Skips,
    log: Option<Log<'_>>,
    plan: &mut Plan,
) -> Skips {
    let SkipPlan { skips, alerts } = next(engine, fetched, stored, log);
    plan.alerts.extend(alerts);
    plan.passed = log.and_then(|log| passed(fetched, log)).as_ref().map(status);
    plan.skipped = Some(skipped_status(&skips));
    skips
}

/// `status.refusedSkip`, if the planned `alerts` refuse a skip while the annotation names a position.
pub(crate) fn refusal_status(fetched: &Fetched, alerts: &[Alert]) -> Option<RefusedSkipStatus> {
    let position = Position(fetched.object.annotations().get(labels::SKIP)?.trim().parse().ok()?);
    let not_blocked = with_remedy(Refusal::NotBlocked, position, "");
    let status = RefusedSkipStatus {
        position: i64::try_from(position.0).ok()?,
        not_blocked: alerts.contains(&not_blocked),
    };
    alerts.iter().any(|alert| alert.reason == not_blocked.reason).then_some(status)
}

/// The skipped commands, in the form that the status records.
pub(crate) fn skipped_status(skips: &Skips) -> Vec<PlaceStatus> {
    skips.skipped.iter().map(status).collect()
}

/// Converts a log position to its status form.
pub fn status(Place { log, position }: &Place) -> PlaceStatus {
    PlaceStatus { log: log.0.clone(), position: i64::try_from(position.0).unwrap_or(i64::MAX) }
}

fn place(PlaceStatus { log, position }: &PlaceStatus) -> Place {
    let position = Position(u64::try_from(*position).unwrap_or_default());
    Place { log: Incarnation(log.clone()), position }
}

/// The highest position that any agent has ever reported in this log. If the log is new to the engine, all of
/// its existing entries count, because an earlier engine's agents may have applied them.
///
/// A class that passes commands without receiving them counts only as far as every other class has got.
pub fn passed(fetched: &Fetched, log: Log<'_>) -> Option<Place> {
    let before = fetched.object.status.as_ref().and_then(|status| status.passed.as_ref()).map(place);
    let before = before.filter(|before| log.has_epoch(&before.log)).map(|before| before.position);
    let heartbeats = fetched.view.agents.values().filter_map(|agent| agent.heartbeat.as_ref());
    // Include departed agents: the status lags, and all pods can be deleted at once.
    let heartbeats =
        heartbeats.chain(&fetched.view.departed).filter(|heartbeat| log.is_followed_by(heartbeat));
    let heartbeats: Vec<&Heartbeat> = heartbeats.collect();
    let furthest = |class: &str| {
        heartbeats
            .iter()
            .filter(|heartbeat| heartbeat.class == class)
            .filter_map(|heartbeat| heartbeat.position)
            .max()
    };
    let spec = &fetched.object.spec;
    let slowest = spec.agents.iter().filter_map(|agent| furthest(&agent.class)).min();
    let positions = heartbeats.iter().filter_map(|heartbeat| match before {
        Some(_) if relies_on_history(spec, &heartbeat.class) => heartbeat.position.min(slowest),
        Some(_) => heartbeat.position,
        None => heartbeat.head.map(|head| Position(head.0.saturating_sub(1))),
    });
    positions.chain(before).max().map(|position| log.place(position))
}

/// Whether the class's position does not show which commands it has applied, but the history in the log does. Agents
/// search that before they confirm an automatic skip.
fn relies_on_history(spec: &DecisionEngineSpec, class: &str) -> bool {
    let Some(agent) = spec.agents.iter().find(|agent| agent.class == class) else { return false };
    let mut rules = agent.replicate.iter().flat_map(|replicate| &replicate.rules);
    agent.receive.is_some()
        && agent.digest != Digest::None
        && rules.all(|rule| rule.digest != Some(Digest::None))
}

/// Whether the command that this agent is in doubt about has been skipped.
pub(crate) fn in_doubt_is_skipped(fetched: &Fetched, uid: &str) -> bool {
    let heartbeat = fetched.view.agents.get(uid).and_then(|agent| agent.heartbeat.as_ref());
    let in_doubt = heartbeat.and_then(|heartbeat| heartbeat.incarnation.as_ref().zip(heartbeat.in_doubt));
    let genesis = fetched.group.as_ref().and_then(|group| group.begun.as_ref());
    let ancestors = genesis.map_or(&[][..], |genesis| &genesis.ancestors);
    let mut skips = Skips::default();
    merge_recorded(&mut skips, fetched);
    in_doubt.is_some_and(|(epoch, position)| {
        skips.skips(ancestor::epoch_at(epoch, ancestors, position), position)
    })
}

/// Computes the next skip state from `stored`, the state in the current sidecar configuration. `log` is `None`
/// while the log's identity is unknown.
pub fn next(engine: &Engine, fetched: &Fetched, stored: &Skips, log: Option<Log<'_>>) -> SkipPlan {
    let mut skips = stored.clone();
    merge_recorded(&mut skips, fetched);
    let Some(log) = log else { return SkipPlan { skips, alerts: vec![] } };
    let annotation = fetched.object.annotations().get(labels::SKIP).map(|value| value.trim());
    let annotated = annotation.and_then(|value| value.parse().ok()).map(Position);
    drop_stale(&mut skips, log, annotated);
    let is_skipped = |position: &Position| skips.skipped.iter().any(|place| place.position == *position);
    let held = skips.withheld.as_ref().filter(|withheld| !withheld.released);
    // Only an automatic hold sustains itself. A manual one ends when the annotation is removed.
    let automatic = held.filter(|withheld| withheld.of_itself).map(|withheld| withheld.place.position);
    let held = held.map(|withheld| withheld.place.position);
    // Pods created since the hold began wait at the command without having attempted it.
    let is_blocking = |position: &Position| held == Some(*position) || is_blocked_at(fetched, log, *position);
    let request = annotated.filter(|position| !is_skipped(position));
    let passed = passed(fetched, log).map(|passed| passed.position);
    let automatic_request =
        || automatic_skip(engine, fetched, log, passed, automatic).filter(|position| !is_skipped(position));
    let manual_request = request.filter(is_blocking);
    let wanted = manual_request.or_else(automatic_request);

    let mut alerts: Vec<Alert> =
        annotation.and_then(|value| invalid_annotation(value, annotated)).into_iter().collect();
    // An operator that has just become the leader does not know yet where the agents are.
    let is_informed =
        fetched.pods.is_empty() || fetched.view.agents.values().any(|agent| agent.heartbeat.is_some());
    let unblocked = request.filter(|position| is_informed && !is_blocking(position));
    alerts.extend(unblocked.map(|position| with_remedy(Refusal::NotBlocked, position, "")));
    let old = annotated.filter(|at| {
        is_skipped(at) && !skips.skipped.contains(&log.place(*at)) && is_blocked_at(fetched, log, *at)
    });
    alerts.extend(old.map(stale_annotation));
    let halted_at =
        halted_at(fetched, log).filter(|position| Some(*position) != wanted && !is_skipped(position));
    let remedy = |position| Alert { reason: "AgentHalted", message: poison::remedy(&engine.name, position) };
    if let Some(position) = halted_at {
        let mut alert = remedy(position);
        if let Some(class) = handovers::failing_at(fetched, log, position) {
            alert.message += &format!(
                " The handover of class {class} keeps failing. To release a fix without one, set rollout.strategy: Replay."
            );
        }
        alerts.push(alert);
    }
    let overdue = overdue(fetched, log).filter(|position| Some(*position) != wanted && !is_skipped(position));
    alerts.extend(overdue.map(|position| Alert { reason: "AgentOverdue", ..remedy(position) }));

    let before = skips.withheld.take();
    if let Some(place) = wanted.map(|position| log.place(position)) {
        // Agents refuse an automatic skip on the log's evidence alone, so a manual one needs a hold of its own.
        let is_superseded = |hold: &Withheld| hold.of_itself && hold.released && manual_request.is_some();
        let before = before.filter(|withheld| withheld.place == place && !is_superseded(withheld));
        match step(engine, fetched, log, before, &place, skips.skipped.len()) {
            Step::Hold(withheld, alert) => {
                let automatic = withheld.of_itself || manual_request.is_none();
                skips.withheld = Some(Withheld { of_itself: automatic, ..withheld });
                alerts.push(alert);
            }
            Step::Drop(alert) => alerts.push(alert),
            Step::Skip => skips.skipped.push(place),
        }
    }
    SkipPlan { skips, alerts }
}

/// Merges in the skips recorded in the status, in case the Secret was deleted.
fn merge_recorded(skips: &mut Skips, fetched: &Fetched) {
    let in_status = fetched.object.status.iter().flat_map(|status| &status.skipped).map(place);
    let on_volumes = fetched.group.iter().flat_map(|group| group.skips.skipped.iter().cloned());
    for place in in_status.chain(on_volumes) {
        if !skips.skipped.contains(&place) {
            skips.skipped.push(place);
        }
    }
}

/// Drops the skip state of a log that no longer exists. An entry is kept while the annotation still names its
/// position, so that the stale annotation does not apply to the replacement log.
fn drop_stale(skips: &mut Skips, log: Log<'_>, annotated: Option<Position>) {
    let is_in_log = |place: &Place| *place == log.place(place.position);
    let lost = skips.withheld.take_if(|withheld| !is_in_log(&withheld.place));
    skips.skipped.extend(lost.map(|lost| lost.place));
    skips.skipped.retain(|place| is_in_log(place) || annotated == Some(place.position));
}

/// The next state of a command that is to be skipped.
enum Step {
    /// Hold the command until every agent has responded.
    Hold(Withheld, Alert),
    /// Do not hold it, because it cannot be skipped now.
    Drop(Alert),
    /// Skip it permanently.
    Skip,
}

/// Advances the skip protocol for one command. `before` is its existing hold, if any, and `skipped` the number of
/// earlier skips.
fn step(
    engine: &Engine,
    fetched: &Fetched,
    log: Log<'_>,
    before: Option<Withheld>,
    place: &Place,
    skipped: usize,
) -> Step {
    let position = place.position;
    let now = fetched.now.as_millisecond();
    let new_hold = || Withheld { place: place.clone(), asked: now, released: false, of_itself: false };
    let is_held = before.as_ref().is_some_and(|withheld| !withheld.released);
    let withheld = before.unwrap_or_else(new_hold);
    let mut facts = fetched.view.agents.values().filter_map(|agent| Some(log.heartbeat_of(agent)?.skip));
    if facts.any(|facts| facts.command == Some(position) && facts.has_event) {
        return Step::Hold(
            Withheld { released: true, ..withheld },
            with_remedy(Refusal::HasEvent, position, ""),
        );
    }
    let unaffected = audience::unaffected(engine, fetched, log, position);
    let responses = hold_responses(fetched, log, &withheld, &unaffected);
    // A released hold blocks nothing, but makes the agents report whether their class receives the command.
    let ask_or_refuse = |classes: &[&str], refusal| {
        let is_open = audience::may_be_unaffected(classes, fetched, log, position)
            && classes.iter().all(|class| !responses.classes.contains(*class));
        let alert =
            if is_open { pending_audience(position, classes) } else { with_remedy(refusal, position, "") };
        Step::Hold(Withheld { released: true, ..withheld.clone() }, alert)
    };
    let handed_over = affected(handovers::completed_since(fetched, log, position), &unaffected);
    if !handed_over.is_empty() {
        let refusal = Refusal::HandedOver(&handed_over);
        if audience::may_be_unaffected(&handed_over, fetched, log, position) {
            return ask_or_refuse(&handed_over, refusal);
        }
        return Step::Drop(with_remedy(refusal, position, ""));
    }
    if let Some(class) = handovers::in_progress(fetched, log) {
        let message =
            format!("The skip of position {position} waits for the handover of class {class} to end.");
        let alert = Alert { reason: "SkipPending", message };
        // A new hold would abort the handover, which may bring the fix for this command.
        return if is_held { Step::Hold(withheld, alert) } else { Step::Drop(alert) };
    }
    let stranded = affected(snapshots::stranded_by_skip(engine, fetched, position), &unaffected);
    let alert = |refusal| with_remedy(refusal, position, &deletion_advice(engine, &responses));
    match (Refusal::find(skipped, &stranded, &responses.applied), is_held, responses.missing.as_slice()) {
        (Some(Refusal::Limit), ..) => Step::Drop(alert(Refusal::Limit)),
        (Some(refusal @ Refusal::InSnapshots(classes)), ..) => ask_or_refuse(classes, refusal),
        (Some(Refusal::Applied(_)), ..) if withheld.of_itself => {
            let message = format!(
                "The command at position {position} was not skipped automatically because an agent has applied it, \
                 and a client may have its response. {}",
                poison::remedy(&engine.name, position)
            );
            Step::Hold(Withheld { released: true, ..withheld }, refused(message))
        }
        (Some(refusal), ..) => Step::Hold(Withheld { released: true, ..withheld }, alert(refusal)),
        (None, true, []) => Step::Skip,
        (None, true, missing) => Step::Hold(withheld, pending(position, missing)),
        // Start a new hold. Either there was none, or it was released and the agents that had applied the
        // command are gone. The others may have applied it since, so their old responses do not count.
        (None, false, missing) => Step::Hold(new_hold(), pending(position, missing)),
    }
}

/// Pod names, grouped by their response to a hold.
#[derive(Default)]
struct HoldResponses {
    applied: Vec<String>,
    /// Pods that have not applied the command.
    not_applied: Vec<String>,
    missing: Vec<String>,
    /// The classes of the pods that have responded.
    classes: BTreeSet<String>,
}

/// Collects the response of every pod that may be running an agent. Terminating pods count, because they can
/// apply commands until they are gone. Unscheduled pods do not, because they will see the hold before they
/// apply anything.
fn hold_responses(
    fetched: &Fetched,
    log: Log<'_>,
    withheld: &Withheld,
    unaffected: &[String],
) -> HoldResponses {
    let mut responses = HoldResponses::default();
    let may_run = |pod: &Pod| pods::is_injected(pod) && !pods::is_terminal(pod) && !pods::is_unscheduled(pod);
    for pod in fetched.pods.iter().filter(|pod| may_run(pod)) {
        let agent = pod.metadata.uid.as_ref().and_then(|uid| fetched.view.agents.get(uid));
        let heartbeat = agent.and_then(|agent| agent.heartbeat.as_ref());
        // The same position in a replaced log is a different command.
        let is_in_other_log = heartbeat.is_some_and(|heartbeat| log.is_foreign(heartbeat));
        // An idle agent must still confirm the hold, because it could begin a handover.
        let is_idle = agent.is_some_and(AgentView::is_idle);
        // An agent whose journal has forgotten the position reports the command as applied.
        let is_unaffected = heartbeat.is_some_and(|heartbeat| unaffected.contains(&heartbeat.class));
        let response = heartbeat.and_then(|heartbeat| heartbeat.withheld).filter(|response| {
            response.asked == withheld.asked && response.position == withheld.place.position
        });
        if let Some(heartbeat) = heartbeat
            && response.is_some()
        {
            responses.classes.insert(heartbeat.class.clone());
        }
        match response {
            Some(response) if !response.applied || is_in_other_log || is_idle || is_unaffected => {
                responses.not_applied.push(pod.name_any())
            }
            // A terminating pod's state disappears with it. Count it as missing, so that the hold stays in
            // place for its replacement.
            Some(_) if !pods::is_terminating(pod) => responses.applied.push(pod.name_any()),
            Some(_) | None => responses.missing.push(pod.name_any()),
        }
    }
    responses
}

/// Whether any agent is blocked on the command at `position`.
fn is_blocked_at(fetched: &Fetched, log: Log<'_>, position: Position) -> bool {
    !audience::blocked(fetched, log, position).is_empty()
}

/// The lowest position of a command that an application has been refusing for longer than `overdueAfter`.
fn overdue(fetched: &Fetched, log: Log<'_>) -> Option<Position> {
    let reported =
        fetched.view.agents.values().filter(|agent| {
            agent.lasting.iter().any(|trouble| trouble.reason == reason::APPLICATION_OVERDUE)
        });
    reported.filter_map(|agent| Some(log.heartbeat_of(agent)?.refused?.position)).min()
}

/// The lowest position at which an agent is halted.
fn halted_at(fetched: &Fetched, log: Log<'_>) -> Option<Position> {
    let halted = fetched.view.agents.values().filter(|agent| agent.halted().is_some());
    halted.filter_map(|agent| log.heartbeat_of(agent)?.poisoned).min()
}

fn refused(message: String) -> Alert {
    Alert { reason: "SkipRefused", message }
}

fn invalid_annotation(value: &str, annotated: Option<Position>) -> Option<Alert> {
    annotated.is_none().then(|| {
        refused(format!(
            "The annotation {} has the value {:?}, which is not a log position. Use the position shown in \
             the AgentHalted or AgentOverdue condition.",
            labels::SKIP,
            truncate(value)
        ))
    })
}

fn stale_annotation(position: Position) -> Alert {
    refused(format!(
        "The annotation {} was set for position {position} of a log that no longer exists. To apply it to \
         the current log, remove it, wait a moment, and set it again.",
        labels::SKIP
    ))
}

/// `deletion_advice` is added if agents have applied the command.
fn with_remedy(refusal: Refusal<'_>, position: Position, deletion_advice: &str) -> Alert {
    let remove = format!("remove the annotation {}.", labels::SKIP);
    let remedy = match refusal {
        Refusal::NotBlocked => {
            format!("Use the position shown in the AgentHalted or AgentOverdue condition, or {remove}")
        }
        Refusal::Limit => "Fix the application, or create a new engine.".to_owned(),
        Refusal::InSnapshots(_) | Refusal::HandedOver(_) | Refusal::HasEvent => {
            format!("Deleting pods does not help. Fix the application and {remove}")
        }
        Refusal::Applied(_) => format!("Fix the application and {remove} {deletion_advice}"),
    };
    refused(format!("{} {remedy}", refusal.explain(position)))
}

/// Whether the pods that have applied the command can be deleted.
fn deletion_advice(engine: &Engine, responses: &HoldResponses) -> String {
    let HoldResponses { applied, not_applied, missing, .. } = responses;
    let has_majority_left = not_applied.len() * 2 > applied.len() + not_applied.len() + missing.len();
    match &engine.order {
        Backend::Group(group) if !has_majority_left => {
            format!("Do not delete these pods: group {group} could lose its log with them.")
        }
        _ => format!(
            "Alternatively, to discard the state that only these pods have and let the skip proceed, run: \
             kubectl -n {} delete pod {}",
            engine.name.namespace,
            applied.join(" ")
        ),
    }
}

fn pending_audience(position: Position, classes: &[&str]) -> Alert {
    let message = format!(
        "The skip of position {position} waits for an agent of class {} to report whether it receives the command.",
        classes.join(" and class ")
    );
    Alert { reason: "SkipPending", message }
}

fn pending(position: Position, missing: &[String]) -> Alert {
    let awaited = match missing {
        [] => "all agents".to_owned(),
        missing => pods::format_names(missing.iter().map(String::as_str)),
    };
    Alert {
        reason: "SkipPending",
        message: format!(
            "The command at position {position} is held and will be skipped once every agent confirms that \
             it has not applied it. Waiting for {awaited}. If this persists, restart the pods listed in \
             SidecarsOutdated and delete pods that are not running (with --force if their node is \
             permanently gone)."
        ),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use decree_crds::engine::status::DecisionEngineStatus;
    use decree_wire::heartbeat::{self, Heartbeat, State};
    use k8s_openapi::api::core::v1::PodCondition;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use k8s_openapi::jiff::Timestamp;

    use super::super::tests::fetched;
    use super::*;
    use crate::model::spec::{Class, example};
    use crate::remediation::detector::suspect::{self, Liveness};

    const POISON: Position = Position(7);

    /// An engine, its agents' heartbeats and the current skip state.
    struct Fixture {
        engine: Engine,
        fetched: Fetched,
        stored: Skips,
        log: Incarnation,
    }

    impl Fixture {
        /// Starts with every agent halted at the poison command.
        fn new(names: &[&str]) -> Self {
            let log = Incarnation("one".into());
            let mut fixture =
                Self { engine: example(), fetched: fetched(None), stored: Skips::default(), log };
            for name in names {
                fixture.join(name);
            }
            fixture
        }

        fn join(&mut self, name: &str) {
            let pod = pods::example(name, false);
            let uid = pod.metadata.uid.clone().unwrap();
            let log = Some(self.log.clone());
            let halted = Heartbeat { state: State::Halted, poisoned: Some(POISON), ..suspect::example(&uid) };
            let heartbeat = Heartbeat { incarnation: log, ..halted };
            let class = heartbeat.class.clone();
            let liveness = Liveness::Live;
            let agent =
                AgentView { pod: name.into(), class, liveness, heartbeat: Some(heartbeat), lasting: vec![] };
            self.fetched.view.agents.insert(uid, agent);
            self.fetched.pods.push(Arc::new(pod));
        }

        fn leave(&mut self, name: &str) {
            self.fetched.pods.retain(|pod| pod.name_any() != name);
            self.fetched.view.agents.retain(|_, agent| agent.pod != name);
        }

        fn annotate(&mut self, value: &str) {
            self.fetched.object.annotations_mut().insert(labels::SKIP.into(), value.into());
        }

        fn heartbeat(&mut self, name: &str) -> &mut Heartbeat {
            let agent = self.fetched.view.agents.values_mut().find(|agent| agent.pod == name).unwrap();
            agent.heartbeat.as_mut().unwrap()
        }

        fn report(&mut self, name: &str, rollout: &str) {
            self.heartbeat(name).rollout = serde_yaml::from_str(rollout).unwrap();
        }

        fn respond(&mut self, name: &str, applied: bool) {
            let Withheld { place, asked, .. } = self.stored.withheld.clone().unwrap();
            self.heartbeat(name).withheld =
                Some(heartbeat::Withheld { position: place.position, asked, applied });
        }

        /// Plans again one second later, and returns the warning reasons other than `AgentHalted`.
        fn reconcile(&mut self) -> Vec<&'static str> {
            let second = self.fetched.now.as_second() + 1;
            self.fetched.now = Timestamp::from_second(second).unwrap();
            let next =
                next(&self.engine, &self.fetched, &self.stored, Some(Log { own: &self.log, ancestors: &[] }));
            self.stored = next.skips;
            let passed = passed(&self.fetched, Log { own: &self.log, ancestors: &[] });
            let status = self.fetched.object.status.get_or_insert_default();
            status.skipped = skipped_status(&self.stored);
            status.passed = passed.as_ref().map(super::status);
            next.alerts.iter().map(|alert| alert.reason).filter(|reason| *reason != "AgentHalted").collect()
        }

        fn is_withheld(&self) -> bool {
            self.stored.holds_back(&self.log, POISON) && !self.is_skipped()
        }

        fn is_skipped(&self) -> bool {
            self.stored.skips(&self.log, POISON)
        }
    }

    #[test]
    fn a_command_is_skipped_once_every_agent_confirms_it_has_not_applied_it() {
        let mut fixture = Fixture::new(&["a", "b"]);
        assert!(fixture.reconcile().is_empty() && fixture.stored.is_empty(), "no skip was requested");
        fixture.annotate("7");
        assert_eq!((fixture.reconcile(), fixture.is_withheld()), (vec!["SkipPending"], true));
        let first = fixture.stored.clone();
        fixture.respond("a", false);
        assert_eq!(
            (fixture.reconcile(), &fixture.stored),
            (vec!["SkipPending"], &first),
            "the hold is not restarted"
        );
        fixture.respond("b", false);
        let unreporting = Arc::new(pods::example("c", false));
        fixture.fetched.pods.push(unreporting);
        assert_eq!(
            (fixture.reconcile(), fixture.is_withheld()),
            (vec!["SkipPending"], true),
            "one pod has sent no heartbeat"
        );
        fixture.leave("c");
        let mut waiting = pods::example("d", false);
        let unscheduled =
            PodCondition { type_: "PodScheduled".into(), status: "False".into(), ..PodCondition::default() };
        waiting.status.as_mut().unwrap().conditions = Some(vec![unscheduled]);
        fixture.fetched.pods.push(Arc::new(waiting));
        assert_eq!(
            (fixture.reconcile(), fixture.is_skipped()),
            (vec![], true),
            "an unscheduled pod does not count"
        );
        let done = fixture.stored.clone();
        assert_eq!((fixture.reconcile(), &fixture.stored), (vec![], &done), "the annotation may stay");
        fixture.stored = Skips::default();
        assert_eq!((fixture.reconcile(), &fixture.stored), (vec![], &done), "the Secret was deleted");
    }

    #[test]
    fn a_skip_is_refused_until_the_agent_that_applied_the_command_is_gone() {
        let mut fixture = Fixture::new(&["a", "b"]);
        fixture.heartbeat("b").poisoned = None;
        fixture.annotate("7");
        fixture.reconcile();
        fixture.respond("a", false);
        fixture.respond("b", true);
        for _ in 0..2 {
            assert_eq!((fixture.reconcile(), fixture.is_withheld()), (vec!["SkipRefused"], false));
        }
        let deleted_at = Some(Time(fixture.fetched.now));
        Arc::make_mut(&mut fixture.fetched.pods[1]).metadata.deletion_timestamp = deleted_at;
        for _ in 0..2 {
            // The hold resumes before the replacement pod starts.
            assert_eq!((fixture.reconcile(), fixture.is_withheld()), (vec!["SkipPending"], true));
            fixture.respond("b", true);
        }
        fixture.leave("b");
        assert_eq!(
            (fixture.reconcile(), fixture.is_skipped()),
            (vec!["SkipPending"], false),
            "a response to the earlier hold does not count"
        );
        fixture.respond("a", false);
        assert_eq!((fixture.reconcile(), fixture.is_skipped()), (vec![], true));
    }

    #[test]
    fn a_skip_is_refused_unless_every_class_can_rebuild_from_before_it() {
        for (oldest, after_backlog, can_rebuild) in [
            (Some(6), None, true),
            (Some(7), None, false),
            (None, None, false),
            (Some(2), Some(6), true),
            (Some(2), Some(7), false),
        ] {
            let mut fixture = Fixture::new(&["a", "b"]);
            fixture.engine.order = Backend::Group("group".into());
            fixture.engine.classes.push(Class { name: "other".into(), ..fixture.engine.classes[0].clone() });
            let report = |position, oldest: Option<u64>| {
                let position = Position(position);
                let trim_before = oldest.map(Position);
                Some(decree_wire::snapshot::SnapshotReport {
                    position,
                    bytes: 1,
                    time: 0,
                    trim_before,
                    erased_before: None,
                })
            };
            fixture.heartbeat("a").class = "opa".into();
            fixture.heartbeat("a").snapshot = report(5, Some(3));
            // This pod is still restoring a snapshot that includes the command.
            let restoring = fixture.heartbeat("b");
            restoring.skip.oldest_snapshot = after_backlog.map(Position);
            restoring.class = "other".into();
            restoring.poisoned = None;
            restoring.snapshot = report(20, oldest);
            fixture.annotate("7");
            fixture.reconcile();
            for pod in ["a", "b"] {
                fixture.respond(pod, false);
            }
            let expected = if can_rebuild { vec![] } else { vec!["SkipRefused"] };
            assert_eq!(
                (fixture.reconcile(), fixture.is_skipped(), fixture.is_withheld()),
                (expected, can_rebuild, false)
            );
        }
    }

    #[test]
    fn an_invalid_annotation_is_refused_and_a_removed_one_ends_the_hold() {
        for value in ["", "seven", "-1", "8"] {
            let mut fixture = Fixture::new(&["a"]);
            fixture.annotate(value);
            assert_eq!(
                (fixture.reconcile(), fixture.stored.is_empty()),
                (vec!["SkipRefused"], true),
                "{value:?}"
            );
        }
        let mut fixture = Fixture::new(&["a"]);
        fixture.annotate("7");
        fixture.reconcile();
        fixture.fetched.object.annotations_mut().clear();
        assert!(fixture.reconcile().is_empty() && fixture.stored.is_empty());
    }

    #[test]
    fn a_new_leader_waits_for_heartbeats_before_it_refuses_a_skip() {
        let mut fixture = Fixture::new(&["a"]);
        let agents = std::mem::take(&mut fixture.fetched.view.agents);
        fixture.annotate("7");
        assert!(fixture.reconcile().is_empty() && fixture.stored.is_empty());
        fixture.fetched.view.agents = agents;
        assert_eq!((fixture.reconcile(), fixture.is_withheld()), (vec!["SkipPending"], true));
    }

    #[test]
    fn a_withdrawn_manual_hold_does_not_become_an_automatic_skip() {
        let mut fixture = Fixture::new(&["a", "b"]);
        fixture.engine.classes[0].skips = true;
        fixture.heartbeat("b").poisoned = None;
        fixture.annotate("7");
        assert_eq!((fixture.reconcile(), fixture.is_withheld()), (vec!["SkipPending"], true));
        fixture.heartbeat("a").poisoned = None; // its pod was recreated and the command is held
        fixture.fetched.object.annotations_mut().clear();
        assert!(fixture.reconcile().is_empty() && fixture.stored.is_empty());
    }

    #[test]
    fn the_advice_never_deletes_pods_that_a_group_needs_for_its_log() {
        let mut engine = example();
        let message = |engine: &Engine, [applied, not_applied, missing]: [&[&str]; 3]| {
            let [applied, not_applied, missing] = [applied, not_applied, missing]
                .map(|pods| pods.iter().map(|pod| (*pod).to_owned()).collect());
            deletion_advice(
                engine,
                &HoldResponses { applied, not_applied, missing, classes: BTreeSet::new() },
            )
        };
        assert!(message(&engine, [&["a", "b"], &["c"], &[]]).ends_with("kubectl -n shop delete pod a b"));
        engine.order = Backend::Group("voters".into());
        for few in [[&["a", "b"][..], &["c"], &[]], [&["a"], &["b"], &["c"]], [&["a"], &[], &[]]] {
            assert!(!message(&engine, few).contains("delete pod"), "{few:?}");
        }
        assert!(message(&engine, [&["a"], &["b", "c"], &[]]).ends_with("kubectl -n shop delete pod a"));
    }

    #[test]
    fn a_skip_annotation_does_not_apply_to_a_replacement_log() {
        for responded in [true, false] {
            let mut fixture = Fixture::new(&["a"]);
            fixture.annotate("7");
            fixture.reconcile();
            if responded {
                fixture.respond("a", false);
                fixture.reconcile();
            }
            fixture.log = Incarnation("two".into());
            fixture.engine.classes[0].skips = true;
            assert_eq!(
                (fixture.reconcile(), fixture.is_withheld()),
                (vec![], false),
                "{responded}: the agent is halted in the old log"
            );
            // The rebuilt agent follows the new log and halts at the same position.
            fixture.engine.classes[0].skips = false;
            fixture.heartbeat("a").incarnation = Some(fixture.log.clone());
            assert_eq!(
                (fixture.reconcile(), fixture.is_withheld()),
                (vec!["SkipRefused"], false),
                "{responded}"
            );
            fixture.fetched.object.annotations_mut().clear();
            assert!(fixture.reconcile().is_empty() && fixture.stored.is_empty());
            fixture.annotate("7");
            assert_eq!(
                (fixture.reconcile(), fixture.is_withheld()),
                (vec!["SkipPending"], true),
                "{responded}"
            );
        }
    }

    #[test]
    fn an_agent_on_a_replaced_log_does_not_block_a_skip() {
        for automatic in [false, true] {
            let mut fixture = Fixture::new(&["a", "b"]);
            fixture.engine.classes[0].skips = automatic;
            let heartbeat = fixture.heartbeat("b");
            heartbeat.incarnation = Some(Incarnation("zero".into()));
            heartbeat.poisoned = None;
            if !automatic {
                fixture.annotate("7");
            }
            assert_eq!((fixture.reconcile(), fixture.is_withheld()), (vec!["SkipPending"], true));
            fixture.respond("a", false);
            fixture.respond("b", true);
            assert_eq!((fixture.reconcile(), fixture.is_skipped()), (vec![], true));
        }
    }

    #[test]
    fn a_command_that_halts_every_live_agent_of_a_class_is_skipped_automatically() {
        let mut fixture = Fixture::new(&["a", "b"]);
        fixture.engine.classes[0].skips = true;
        fixture.heartbeat("b").poisoned = None;
        assert!(fixture.reconcile().is_empty() && fixture.stored.is_empty(), "one agent is not halted");
        fixture.heartbeat("b").poisoned = Some(POISON);
        assert_eq!((fixture.reconcile(), fixture.is_withheld()), (vec!["SkipPending"], true));
        fixture.heartbeat("b").poisoned = None; // its pod was recreated in the meantime
        assert_eq!((fixture.reconcile(), fixture.is_withheld()), (vec!["SkipPending"], true));
        for agent in fixture.fetched.view.agents.values_mut() {
            agent.liveness = Liveness::Unknown;
        }
        assert_eq!(
            (fixture.reconcile(), fixture.is_withheld()),
            (vec!["SkipPending"], true),
            "no agent is live"
        );
        let view = std::mem::take(&mut fixture.fetched.view);
        assert_eq!(
            (fixture.reconcile(), fixture.is_withheld()),
            (vec!["SkipPending"], true),
            "no agent is known"
        );
        fixture.fetched.view = view;
        fixture.respond("a", false);
        fixture.respond("b", false);
        assert_eq!((fixture.reconcile(), fixture.is_skipped()), (vec![], true));
    }

    #[test]
    fn a_class_that_may_have_filtered_the_command_does_not_prevent_an_automatic_hold() {
        for (fields, is_held) in
            [("receive: {}", true), ("digest: Status", false), ("receive: {}, digest: None", false)]
        {
            let mut fixture = Fixture::new(&["a", "b"]);
            fixture.engine.classes[0].skips = true;
            let agents =
                format!("[{{class: opa, app: {{port: 80}}}}, {{class: other, app: {{port: 80}}, {fields}}}]");
            fixture.fetched.object.spec.agents = serde_yaml::from_str(&agents).unwrap();
            fixture.fetched.object.status.get_or_insert_default().passed =
                Some(PlaceStatus { log: "one".into(), position: 1 });
            fixture.heartbeat("a").position = Some(Position(6));
            let other = fixture.heartbeat("b");
            other.class = "other".into();
            other.position = Some(Position(20));
            other.poisoned = None;
            fixture.fetched.view.agents.values_mut().find(|agent| agent.pod == "b").unwrap().class =
                "other".into();
            fixture.reconcile();
            assert_eq!(fixture.is_withheld(), is_held, "{fields}");
        }
    }

    #[test]
    fn a_command_that_any_agent_has_passed_is_skipped_only_manually() {
        let mut fixture = Fixture::new(&["a", "b"]);
        fixture.engine.classes[0].skips = true;
        let log = Some(fixture.log.clone());
        let at = |position| Some(Position(position));
        for name in ["a", "b"] {
            let heartbeat = fixture.heartbeat(name);
            heartbeat.incarnation = log.clone();
            heartbeat.head = at(20);
            heartbeat.position = at(6);
        }
        for _ in 0..2 {
            assert!(fixture.reconcile().is_empty() && fixture.stored.is_empty(), "it may be an old log");
        }
        for name in ["a", "b"] {
            let heartbeat = fixture.heartbeat(name);
            heartbeat.head = at(30);
            heartbeat.position = at(24);
            heartbeat.poisoned = at(25);
        }
        assert_eq!(
            (fixture.reconcile(), fixture.stored.holds_back(&fixture.log, Position(25))),
            (vec!["SkipPending"], true)
        );

        // Every agent that passed the command is gone, and the replacements have no journal of it.
        let mut fixture = Fixture::new(&["a"]);
        fixture.engine.classes[0].skips = true;
        let passed = Some(PlaceStatus { log: "one".into(), position: 1 });
        fixture.fetched.object.status =
            Some(DecisionEngineStatus { passed, ..DecisionEngineStatus::default() });
        let gone = Heartbeat { incarnation: log.clone(), position: at(7), ..suspect::example("uid-gone") };
        fixture.fetched.view.departed = Some(gone);
        assert!(
            fixture.reconcile().is_empty() && fixture.stored.is_empty(),
            "a departed agent applied the command"
        );

        // A command that one class applied and that halts the other does not block skipping a newer one.
        let mut fixture = Fixture::new(&["a", "b"]);
        let other = Class { name: "ml".into(), skips: true, ..fixture.engine.classes[0].clone() };
        fixture.engine.classes = vec![Class { skips: true, ..fixture.engine.classes[0].clone() }, other];
        let passed = Some(PlaceStatus { log: "one".into(), position: 1 });
        fixture.fetched.object.status =
            Some(DecisionEngineStatus { passed, ..DecisionEngineStatus::default() });
        let heartbeat = fixture.heartbeat("b");
        heartbeat.incarnation = log;
        heartbeat.position = at(8);
        heartbeat.poisoned = at(9);
        fixture.fetched.view.agents.get_mut("uid-b").unwrap().class = "ml".into();
        assert_eq!(
            (fixture.reconcile(), fixture.stored.holds_back(&fixture.log, Position(9))),
            (vec!["SkipPending"], true)
        );
        fixture.annotate("7");
        assert_eq!((fixture.reconcile(), fixture.is_withheld()), (vec!["SkipPending"], true));
    }

    #[test]
    fn a_refused_annotation_does_not_block_an_automatic_skip() {
        let mut fixture = Fixture::new(&["a"]);
        fixture.engine.classes[0].skips = true;
        fixture.annotate("9");
        assert_eq!((fixture.reconcile(), fixture.is_withheld()), (vec!["SkipRefused", "SkipPending"], true));
        fixture.respond("a", false);
        assert_eq!((fixture.reconcile(), fixture.is_skipped()), (vec!["SkipRefused"], true));
    }

    #[test]
    fn an_in_doubt_command_counts_as_skipped_only_in_the_same_log() {
        let mut fixture = Fixture::new(&["a"]);
        let skipped = vec![PlaceStatus { log: "one".into(), position: 7 }];
        fixture.fetched.object.status =
            Some(DecisionEngineStatus { skipped, ..DecisionEngineStatus::default() });
        for (log, in_doubt, is_skipped) in [("one", 7, true), ("one", 8, false), ("two", 7, false)] {
            let heartbeat = fixture.heartbeat("a");
            heartbeat.incarnation = Some(Incarnation(log.into()));
            heartbeat.in_doubt = Some(Position(in_doubt));
            assert_eq!(in_doubt_is_skipped(&fixture.fetched, "uid-a"), is_skipped, "{log} {in_doubt}");
        }
    }

    #[test]
    fn the_halt_warning_has_the_command_that_requests_a_skip() {
        let fixture = Fixture::new(&["a"]);
        let next = next(
            &fixture.engine,
            &fixture.fetched,
            &fixture.stored,
            Some(Log { own: &fixture.log, ancestors: &[] }),
        );
        let [Alert { reason: "AgentHalted", message }] = &next.alerts[..] else { panic!("{next:?}") };
        let command = "kubectl -n shop annotate decisionengine policy --overwrite decree.dev/skip=7";
        assert!(message.contains(command), "{message}");
    }

    #[test]
    fn a_command_that_waits_for_an_upstream_is_skipped_only_on_request() {
        use decree_wire::heartbeat::{Refused, Trouble};
        for (cause, is_requested, is_held) in [
            (reason::APPLICATION_OVERDUE, false, true),
            (reason::UPSTREAM_UNAVAILABLE, false, false),
            (reason::UPSTREAM_UNAVAILABLE, true, true),
        ] {
            let mut fixture = Fixture::new(&["a"]);
            fixture.engine.classes[0].skips = true;
            let heartbeat = fixture.heartbeat("a");
            heartbeat.poisoned = None;
            heartbeat.refused = Some(Refused { position: POISON, counted: false });
            heartbeat.troubles = vec![Trouble { reason: cause.into(), message: String::new() }];
            if is_requested {
                fixture.annotate("7");
            }
            fixture.reconcile();
            assert_eq!(fixture.is_withheld(), is_held, "{cause}");
        }
    }

    #[test]
    fn a_command_in_the_origin_of_any_class_is_never_held() {
        for (origin, expected) in [(6, "SkipPending"), (7, "SkipRefused")] {
            let mut reported = Fixture::new(&["a"]);
            let mut recorded = Fixture::new(&["a"]);
            reported.report("a", &format!("active: {{origin: {origin}}}"));
            let status = format!("rollouts: [{{class: other, log: one, origin: {origin}}}]");
            recorded.fetched.object.status = serde_yaml::from_str(&status).unwrap();
            for fixture in [&mut reported, &mut recorded] {
                fixture.annotate("7");
                assert_eq!((fixture.reconcile(), fixture.stored.is_empty()), (vec![expected], origin == 7));
            }
        }
    }

    #[test]
    fn a_skip_neither_starts_nor_ends_during_a_handover() {
        let mut fixture = Fixture::new(&["a"]);
        fixture.engine.classes[0].skips = true;
        fixture.report("a", "step: Saving");
        assert_eq!((fixture.reconcile(), fixture.stored.is_empty()), (vec!["SkipPending"], true));
        fixture.report("a", "{}");
        fixture.reconcile();
        fixture.respond("a", false);
        fixture.report("a", "step: Stopping");
        assert_eq!((fixture.reconcile(), fixture.is_withheld()), (vec!["SkipPending"], true));
        fixture.report("a", "{role: Incoming, step: Replaying}");
        assert_eq!((fixture.reconcile(), fixture.is_skipped()), (vec![], true));
    }

    #[test]
    fn an_idle_agent_only_has_to_confirm_the_hold() {
        let mut fixture = Fixture::new(&["a", "b"]);
        fixture.engine.classes[0].skips = true;
        fixture.heartbeat("b").poisoned = None;
        fixture.report("b", "role: Standby");
        fixture.reconcile();
        fixture.respond("a", false);
        assert_eq!((fixture.reconcile(), fixture.is_withheld()), (vec!["SkipPending"], true));
        fixture.respond("b", true);
        assert_eq!((fixture.reconcile(), fixture.is_skipped()), (vec![], true));
    }

    #[test]
    fn a_refused_automatic_skip_can_be_requested_manually() {
        let mut fixture = Fixture::new(&["a"]);
        fixture.engine.classes[0].skips = true;
        fixture.reconcile();
        fixture.respond("a", true);
        for _ in 0..2 {
            assert_eq!((fixture.reconcile(), fixture.is_withheld()), (vec!["SkipRefused"], false));
        }
        fixture.annotate("7");
        assert_eq!(fixture.reconcile(), ["SkipPending"]);
        assert!(!fixture.stored.withheld.as_ref().unwrap().of_itself);
        fixture.respond("a", false);
        assert_eq!((fixture.reconcile(), fixture.is_skipped()), (vec![], true));
    }

    #[test]
    fn with_keys_only_the_command_that_crashes_replacement_pods_is_skipped() {
        let mut fixture = Fixture::new(&["a", "b"]);
        let class = &mut fixture.engine.classes[0];
        class.skips = true;
        class.settings.max_attempts = 1;
        class.settings.extensions.concurrency = Some(decree_wire::key::Concurrency::new(8));
        for name in ["a", "b"] {
            let crashed = fixture.heartbeat(name);
            crashed.poisoned = None;
            crashed.in_doubt = Some(Position(5));
            crashed.calls_for = Some(heartbeat::CallsFor::Eviction);
        }
        let evicted = |position, times| decree_crds::engine::status::AttemptsStatus {
            class: "opa".into(),
            log: "one".into(),
            position,
            times,
        };
        fixture.fetched.object.status.get_or_insert_default().attempts = vec![evicted(5, 1)];
        assert!(fixture.reconcile().is_empty() && fixture.stored.is_empty(), "5 was only the oldest");
        fixture.heartbeat("a").in_doubt = Some(POISON);
        fixture.fetched.object.status.get_or_insert_default().attempts.push(evicted(7, 2));
        assert_eq!((fixture.reconcile(), fixture.is_withheld()), (vec!["SkipPending"], true));
    }

    #[test]
    fn a_command_whose_event_is_in_the_log_is_not_skipped_although_no_agent_has_applied_it() {
        let mut fixture = Fixture::new(&["a", "b"]);
        fixture.annotate("7");
        fixture.reconcile();
        for pod in ["a", "b"] {
            fixture.respond(pod, false);
        }
        let facts = &mut fixture.heartbeat("b").skip;
        facts.command = Some(POISON);
        facts.has_event = true;
        assert_eq!(fixture.reconcile(), ["SkipRefused"]);
        assert!(!fixture.is_skipped() && !fixture.is_withheld());
    }

    #[test]
    fn a_poison_event_is_skipped_automatically_although_its_source_has_passed_it() {
        let mut fixture = Fixture::new(&["a", "source"]);
        fixture.engine.classes[0].skips = true;
        fixture.fetched.view.agents.values_mut().find(|agent| agent.pod == "source").unwrap().class =
            "rules".into();
        let source = fixture.heartbeat("source");
        source.class = "rules".into();
        source.state = State::Running;
        source.poisoned = None;
        source.position = Some(Position(20));
        source.head = Some(Position(21));
        assert!(fixture.reconcile().is_empty() && fixture.stored.is_empty());
        let facts = &mut fixture.heartbeat("a").skip;
        facts.command = Some(POISON);
        facts.is_event = true;
        assert_eq!(fixture.reconcile(), ["SkipPending"]);
        for pod in ["a", "source"] {
            fixture.respond(pod, false);
        }
        assert_eq!((fixture.reconcile(), fixture.is_skipped()), (vec![], true));
    }

    /// The agent `a` is blocked. The class `other` of the agent `b` has handed over since, and has no earlier snapshot.
    fn after_another_handover() -> Fixture {
        let mut fixture = Fixture::new(&["a", "b"]);
        fixture.engine.classes.push(Class { name: "other".into(), ..fixture.engine.classes[0].clone() });
        fixture.fetched.object.status =
            serde_yaml::from_str("rollouts: [{class: other, log: one, origin: 20}]").unwrap();
        fixture.fetched.view.agents.get_mut("uid-b").unwrap().class = "other".into();
        let other = fixture.heartbeat("b");
        other.class = "other".into();
        other.state = State::Running;
        other.poisoned = None;
        other.snapshot = serde_yaml::from_str("{position: 20, bytes: 1, time: 0}").unwrap();
        fixture.annotate("7");
        fixture
    }

    fn assert_skipped_without_the_other_class(fixture: &mut Fixture) {
        assert_eq!((fixture.reconcile(), fixture.is_skipped()), (vec![], true));
        let log = Log { own: &fixture.log, ancestors: &[] };
        let record = |fixture: &Fixture, skips, stored| {
            record_unaffected(&fixture.engine, &fixture.fetched, Some(log), skips, stored)
        };
        let unaffected = record(fixture, &fixture.stored, Default::default());
        assert_eq!(
            ["opa", "other"].map(|class| unaffected.contains(class, &log.place(POISON))),
            [false, true]
        );
        fixture.fetched.view.agents.clear();
        assert_eq!(record(fixture, &fixture.stored, unaffected.clone()), unaffected);
        assert!(record(fixture, &Skips::default(), unaffected).is_empty());
    }

    #[test]
    fn the_handover_of_a_class_prevents_a_skip_until_it_reports_that_it_does_not_receive_the_command() {
        let mut fixture = after_another_handover();
        assert_eq!((fixture.reconcile(), fixture.is_withheld()), (vec!["SkipPending"], false));
        fixture.respond("b", true);
        assert_eq!((fixture.reconcile(), fixture.is_withheld()), (vec!["SkipRefused"], false));
        fixture.respond("b", false);
        assert_eq!(fixture.reconcile(), ["SkipRefused"], "it may still be restoring its snapshot");
        let facts = &mut fixture.heartbeat("b").skip;
        facts.command = Some(POISON);
        facts.is_unaffected = true;
        assert_eq!((fixture.reconcile(), fixture.is_withheld()), (vec!["SkipPending"], true));
        for pod in ["a", "b"] {
            fixture.respond(pod, false);
        }
        assert_skipped_without_the_other_class(&mut fixture);
    }

    #[test]
    fn the_skip_of_an_event_concerns_only_its_receiver() {
        let mut fixture = after_another_handover();
        let facts = &mut fixture.heartbeat("a").skip;
        facts.command = Some(POISON);
        facts.is_event = true;
        assert_eq!((fixture.reconcile(), fixture.is_withheld()), (vec!["SkipPending"], true));
        fixture.respond("a", false);
        // The position has left its deduplication window.
        fixture.respond("b", true);
        assert_skipped_without_the_other_class(&mut fixture);
    }

    #[test]
    fn the_halt_warning_offers_a_release_without_a_handover_once_that_has_failed_twice() {
        for (count, is_offered) in [(1, false), (2, true)] {
            let mut fixture = Fixture::new(&["a"]);
            fixture.report("a", &format!("failure: {{revision: new, count: {count}}}"));
            let log = Log { own: &fixture.log, ancestors: &[] };
            let next = next(&fixture.engine, &fixture.fetched, &fixture.stored, Some(log));
            assert_eq!(next.alerts[0].message.contains("rollout.strategy: Replay"), is_offered);
        }
    }

    #[test]
    fn the_status_says_whether_a_skip_is_refused_because_no_agent_is_blocked() {
        let refusal = |fixture: &mut Fixture| {
            fixture.reconcile();
            let log = Log { own: &fixture.log, ancestors: &[] };
            let alerts = next(&fixture.engine, &fixture.fetched, &fixture.stored, Some(log)).alerts;
            refusal_status(&fixture.fetched, &alerts).map(|status| (status.position, status.not_blocked))
        };
        let mut fixture = Fixture::new(&["a", "b"]);
        fixture.annotate("8");
        assert_eq!(refusal(&mut fixture), Some((8, true)));
        fixture.annotate("7");
        assert_eq!(refusal(&mut fixture), None);
        fixture.respond("b", true);
        assert_eq!(refusal(&mut fixture), Some((7, false)));
    }
}
