//! Plans the skipping of poison commands. No I/O.
//!
//! 1. An administrator requests a skip by annotation, or `app.onPoison` requests it for a command that blocks
//!    a whole class.
//! 2. The command is held: no agent delivers it any more.
//! 3. Once every agent has reported that it has not applied the command, it is skipped permanently, unless a
//!    class could then no longer be rebuilt.

mod automatic;
mod log;

use decree_crds::engine::status::PlaceStatus;
use decree_crds::labels;
use decree_wire::ancestor;
use decree_wire::document::skips::{MOST, Place, Skips, Withheld};
use decree_wire::heartbeat::reason;
use decree_wire::position::{Incarnation, Position};
use decree_wire::shown::shown;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use self::automatic::automatic_skip;
pub use self::log::Log;
use super::action::Plan;
use super::snapshots;
use crate::controller::engine::observed::Fetched;
use crate::kubernetes::pods;
use crate::model::conditions::Alert;
use crate::model::spec::{Backend, Engine};
use crate::remediation::poison;

#[doc(hidden)]
pub use crate::compat::controller_names::in_plan_skip::*;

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

/// The skipped commands, in the form that the status records.
#[must_use]
pub fn skipped_status(skips: &Skips) -> Vec<PlaceStatus> {
    skips.skipped.iter().map(status).collect()
}

/// Converts a log position to its status form.
#[must_use]
pub fn status(Place { log, position }: &Place) -> PlaceStatus {
    PlaceStatus { log: log.0.clone(), position: i64::try_from(position.0).unwrap_or(i64::MAX) }
}

fn place(PlaceStatus { log, position }: &PlaceStatus) -> Place {
    let position = Position(u64::try_from(*position).unwrap_or_default());
    Place { log: Incarnation(log.clone()), position }
}

/// The highest position that any agent has ever reported in this log. If the log is new to the engine, all of
/// its existing entries count, because an earlier engine's agents may have applied them.
#[must_use]
pub fn passed(fetched: &Fetched, log: Log<'_>) -> Option<Place> {
    let before = fetched.object.status.as_ref().and_then(|status| status.passed.as_ref()).map(place);
    let before = before.filter(|before| log.has(&before.log)).map(|before| before.position);
    let said = fetched.view.agents.values().filter_map(|agent| agent.heartbeat.as_ref());
    // Include departed agents: the status lags, and all pods can be deleted at once.
    let said = said.chain(&fetched.view.departed).filter(|said| log.is_of(said));
    let came = said.filter_map(|said| match before {
        Some(_) => said.position,
        None => said.head.map(|head| Position(head.0.saturating_sub(1))),
    });
    came.chain(before).max().map(|position| log.place(position))
}

/// Whether the command that this agent is in doubt about has been skipped.
#[must_use]
pub fn in_doubt_is_skipped(fetched: &Fetched, uid: &str) -> bool {
    let said = fetched.view.agents.get(uid).and_then(|agent| agent.heartbeat.as_ref());
    let doubt = said.and_then(|said| said.incarnation.as_ref().zip(said.in_doubt));
    let begun = fetched.group.as_ref().and_then(|group| group.begun.as_ref());
    let ancestors = begun.map_or(&[][..], |begun| &begun.ancestors);
    let mut skips = Skips::default();
    merge_from_status(&mut skips, fetched);
    doubt.is_some_and(|(own, position)| skips.skips(ancestor::life(own, ancestors, position), position))
}

/// Computes the next skip state from `told`, the state in the current sidecar configuration. `log` is `None`
/// while the log's identity is unknown.
#[must_use]
pub fn next(engine: &Engine, fetched: &Fetched, told: &Skips, log: Option<Log<'_>>) -> SkipPlan {
    let mut skips = told.clone();
    merge_from_status(&mut skips, fetched);
    let Some(log) = log else { return SkipPlan { skips, alerts: vec![] } };
    let annotation = fetched.object.annotations().get(labels::SKIP).map(|value| value.trim());
    let named = annotation.and_then(|value| value.parse().ok()).map(Position);
    drop_stale(&mut skips, log, named);
    let is_over = |position: &Position| skips.skipped.iter().any(|place| place.position == *position);
    let held = skips.withheld.as_ref().filter(|withheld| !withheld.released);
    // Only an automatic hold sustains itself. A manual one ends when the annotation is removed.
    let of_itself = held.filter(|withheld| withheld.of_itself).map(|withheld| withheld.place.position);
    let held = held.map(|withheld| withheld.place.position);
    // Pods created since the hold began wait at the command without having attempted it.
    let is_met = |position: &Position| held == Some(*position) || is_blocked_at(fetched, log, *position);
    let request = named.filter(|position| !is_over(position));
    let passed = passed(fetched, log).map(|passed| passed.position);
    let itself =
        || automatic_skip(engine, fetched, log, passed, of_itself).filter(|position| !is_over(position));
    let request_met = request.filter(is_met);
    let wanted = request_met.or_else(itself);

    let mut alerts: Vec<Alert> =
        annotation.and_then(|value| invalid_annotation(value, named)).into_iter().collect();
    alerts.extend(request.filter(|position| !is_met(position)).map(nothing_blocked));
    let old = named.filter(|at| {
        is_over(at) && !skips.skipped.contains(&log.place(*at)) && is_blocked_at(fetched, log, *at)
    });
    alerts.extend(old.map(stale_annotation));
    let halts = halts(fetched, log).filter(|position| Some(*position) != wanted && !is_over(position));
    let remedy = |position| Alert { reason: "AgentHalted", message: poison::remedy(&engine.name, position) };
    alerts.extend(halts.map(remedy));
    let overdue = overdue(fetched, log).filter(|position| Some(*position) != wanted && !is_over(position));
    alerts.extend(overdue.map(|position| Alert { reason: "AgentOverdue", ..remedy(position) }));

    let before = skips.withheld.take();
    if wanted.is_some() && skips.skipped.len() >= MOST {
        alerts.push(refused(format!(
            "This log has reached the limit of {MOST} skipped commands. Fix the application, or create a new \
             engine."
        )));
    } else if let Some(place) = wanted.map(|position| log.place(position)) {
        let before = before.filter(|withheld| withheld.place == place);
        match step(engine, fetched, log, before, &place) {
            Step::Hold(withheld, alert) => {
                let of_itself = withheld.of_itself || request_met.is_none();
                skips.withheld = Some(Withheld { of_itself, ..withheld });
                alerts.push(alert);
            }
            Step::Skip => skips.skipped.push(place),
        }
    }
    SkipPlan { skips, alerts }
}

/// Merges in the skips recorded in the status, in case the Secret was deleted.
fn merge_from_status(skips: &mut Skips, fetched: &Fetched) {
    for place in fetched.object.status.iter().flat_map(|status| &status.skipped).map(place) {
        if !skips.skipped.contains(&place) {
            skips.skipped.push(place);
        }
    }
}

/// Drops the skip state of a log that no longer exists. An entry is kept while the annotation still names its
/// position, so that the stale annotation does not apply to the replacement log.
fn drop_stale(skips: &mut Skips, log: Log<'_>, named: Option<Position>) {
    let is_there = |place: &Place| *place == log.place(place.position);
    let lost = skips.withheld.take_if(|withheld| !is_there(&withheld.place));
    skips.skipped.extend(lost.map(|lost| lost.place));
    skips.skipped.retain(|place| is_there(place) || named == Some(place.position));
}

/// The next state of a command that is to be skipped.
enum Step {
    /// Hold the command until every agent has responded.
    Hold(Withheld, Alert),
    /// Skip it permanently.
    Skip,
}

/// Advances the skip protocol for one command. `before` is its existing hold, if any.
fn step(engine: &Engine, fetched: &Fetched, log: Log<'_>, before: Option<Withheld>, place: &Place) -> Step {
    let position = place.position;
    let now = fetched.now.as_millisecond();
    let asks = || Withheld { place: place.clone(), asked: now, released: false, of_itself: false };
    let is_held = before.as_ref().is_some_and(|withheld| !withheld.released);
    let withheld = before.unwrap_or_else(asks);
    // An agent that is restoring a snapshot with the command reports that it has not applied it.
    let stranded = snapshots::stranded_by_skip(engine, fetched, position);
    if !stranded.is_empty() {
        return Step::Hold(Withheld { released: true, ..withheld }, in_snapshots(position, &stranded));
    }
    let answers = hold_responses(fetched, log, &withheld);
    let HoldResponses { applied, missing, .. } = &answers;
    match (applied.as_slice(), is_held, missing.as_slice()) {
        ([], true, []) => Step::Skip,
        ([], true, missing) => Step::Hold(withheld, pending(position, missing)),
        // Start a new hold. Either there was none, or it was released and the agents that had applied the
        // command are gone. The others may have applied it since, so their old responses do not count.
        ([], false, missing) => Step::Hold(asks(), pending(position, missing)),
        _ => Step::Hold(Withheld { released: true, ..withheld }, has_applied(engine, position, &answers)),
    }
}

/// Pod names, grouped by their response to a hold.
#[derive(Default)]
struct HoldResponses {
    applied: Vec<String>,
    /// Pods that have not applied the command.
    not_applied: Vec<String>,
    missing: Vec<String>,
}

/// Collects the response of every pod that may be running an agent. Terminating pods count, because they can
/// apply commands until they are gone. Unscheduled pods do not, because they will see the hold before they
/// apply anything.
fn hold_responses(fetched: &Fetched, log: Log<'_>, withheld: &Withheld) -> HoldResponses {
    let mut answers = HoldResponses::default();
    let may_run = |pod: &Pod| pods::is_injected(pod) && !pods::is_terminal(pod) && !pods::is_unscheduled(pod);
    for pod in fetched.pods.iter().filter(|pod| may_run(pod)) {
        let agent = pod.metadata.uid.as_ref().and_then(|uid| fetched.view.agents.get(uid));
        let said = agent.and_then(|agent| agent.heartbeat.as_ref());
        // The same position in a replaced log is a different command.
        let elsewhere = said.is_some_and(|said| log.is_left_by(said));
        let answer = said.and_then(|said| said.withheld);
        match answer.filter(|said| said.asked == withheld.asked && said.position == withheld.place.position) {
            Some(said) if !said.applied || elsewhere => answers.not_applied.push(pod.name_any()),
            // A terminating pod's state disappears with it. Count it as missing, so that the hold stays in
            // place for its replacement.
            Some(_) if !pods::is_terminating(pod) => answers.applied.push(pod.name_any()),
            Some(_) | None => answers.missing.push(pod.name_any()),
        }
    }
    answers
}

/// Whether any agent is blocked on the command at `position`.
fn is_blocked_at(fetched: &Fetched, log: Log<'_>, position: Position) -> bool {
    let mut said = fetched.view.agents.values().filter_map(|agent| log.of(agent));
    said.any(|said| {
        [said.poisoned, said.in_doubt, said.refused.map(|refused| refused.position)].contains(&Some(position))
    })
}

/// The lowest position of a command that an application has been refusing for longer than `overdueAfter`.
fn overdue(fetched: &Fetched, log: Log<'_>) -> Option<Position> {
    let reported =
        fetched.view.agents.values().filter(|agent| {
            agent.lasting.iter().any(|trouble| trouble.reason == reason::APPLICATION_OVERDUE)
        });
    reported.filter_map(|agent| Some(log.of(agent)?.refused?.position)).min()
}

/// The lowest position at which an agent is halted.
fn halts(fetched: &Fetched, log: Log<'_>) -> Option<Position> {
    let halted = fetched.view.agents.values().filter(|agent| agent.halted().is_some());
    halted.filter_map(|agent| log.of(agent)?.poisoned).min()
}

fn refused(message: String) -> Alert {
    Alert { reason: "SkipRefused", message }
}

fn invalid_annotation(value: &str, named: Option<Position>) -> Option<Alert> {
    named.is_none().then(|| {
        refused(format!(
            "The annotation {} has the value {:?}, which is not a log position. Use the position shown in \
             the AgentHalted or AgentOverdue condition.",
            labels::SKIP,
            shown(value)
        ))
    })
}

fn nothing_blocked(position: Position) -> Alert {
    refused(format!(
        "The command at position {position} was not skipped because no agent is blocked on it. Use the \
         position shown in the AgentHalted or AgentOverdue condition, or remove the annotation {}.",
        labels::SKIP
    ))
}

fn stale_annotation(position: Position) -> Alert {
    refused(format!(
        "The annotation {} was set for position {position} of a log that no longer exists. To apply it to \
         the current log, remove it, wait a moment, and set it again.",
        labels::SKIP
    ))
}

fn has_applied(engine: &Engine, position: Position, answers: &HoldResponses) -> Alert {
    let HoldResponses { applied, not_applied, missing } = answers;
    let without = not_applied.len() * 2 > applied.len() + not_applied.len() + missing.len();
    let remedy = match &engine.order {
        Backend::Group(group) if !without => {
            format!(". Do not delete these pods: group {group} could lose its log with them.")
        }
        _ => format!(
            ". Alternatively, to discard the state that only these pods have and let the skip proceed, run: \
             kubectl -n {} delete pod {}",
            engine.name.namespace,
            applied.join(" ")
        ),
    };
    refused(format!(
        "The command at position {position} was not skipped because {names} already applied it, and other \
         agents may now apply it too. Fix the application and remove the annotation {}{remedy}",
        labels::SKIP,
        names = pods::named(applied.iter().map(String::as_str)),
    ))
}

fn in_snapshots(position: Position, classes: &[&str]) -> Alert {
    refused(format!(
        "The command at position {position} was not skipped because the snapshots of class {} include it, and no \
         agent reports an earlier one to rebuild from. Deleting pods does not help. Fix the application and remove \
         the annotation {}.",
        classes.join(" and class "),
        labels::SKIP
    ))
}

fn pending(position: Position, missing: &[String]) -> Alert {
    let whom = match missing {
        [] => "all agents".to_owned(),
        missing => pods::named(missing.iter().map(String::as_str)),
    };
    Alert {
        reason: "SkipPending",
        message: format!(
            "The command at position {position} is held and will be skipped once every agent confirms that \
             it has not applied it. Waiting for {whom}. If this persists, restart the pods listed in \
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
    use crate::remediation::detector::suspect::{self, AgentView, Liveness};

    const POISON: Position = Position(7);

    /// An engine, its agents' heartbeats and the current skip state.
    struct World {
        engine: Engine,
        fetched: Fetched,
        told: Skips,
        log: Incarnation,
    }

    impl World {
        /// Starts with every agent halted at the poison command.
        fn new(names: &[&str]) -> Self {
            let log = Incarnation("one".into());
            let mut world = Self { engine: example(), fetched: fetched(None), told: Skips::default(), log };
            names.iter().for_each(|name| world.join(name));
            world
        }

        fn join(&mut self, name: &str) {
            let pod = pods::example(name, false);
            let uid = pod.metadata.uid.clone().unwrap();
            let log = Some(self.log.clone());
            let halted = Heartbeat { state: State::Halted, poisoned: Some(POISON), ..suspect::example(&uid) };
            let said = Heartbeat { incarnation: log, ..halted };
            let (class, liveness) = (said.class.clone(), Liveness::Live);
            let agent =
                AgentView { pod: name.into(), class, liveness, heartbeat: Some(said), lasting: vec![] };
            self.fetched.view.agents.insert(uid, agent);
            self.fetched.pods.push(Arc::new(pod));
        }

        fn leave(&mut self, name: &str) {
            self.fetched.pods.retain(|pod| pod.name_any() != name);
            self.fetched.view.agents.retain(|_, agent| agent.pod != name);
        }

        fn wants(&mut self, word: &str) {
            self.fetched.object.annotations_mut().insert(labels::SKIP.into(), word.into());
        }

        fn said(&mut self, name: &str) -> &mut Heartbeat {
            let agent = self.fetched.view.agents.values_mut().find(|agent| agent.pod == name).unwrap();
            agent.heartbeat.as_mut().unwrap()
        }

        fn answers(&mut self, name: &str, applied: bool) {
            let Withheld { place, asked, .. } = self.told.withheld.clone().unwrap();
            self.said(name).withheld = Some(heartbeat::Withheld { position: place.position, asked, applied });
        }

        /// Plans again one second later, and returns the warning reasons other than `AgentHalted`.
        fn look(&mut self) -> Vec<&'static str> {
            let second = self.fetched.now.as_second() + 1;
            self.fetched.now = Timestamp::from_second(second).unwrap();
            let next =
                next(&self.engine, &self.fetched, &self.told, Some(Log { own: &self.log, ancestors: &[] }));
            self.told = next.skips;
            let passed = passed(&self.fetched, Log { own: &self.log, ancestors: &[] });
            let status = self.fetched.object.status.get_or_insert_default();
            (status.skipped, status.passed) =
                (skipped_status(&self.told), passed.as_ref().map(super::status));
            next.alerts.iter().map(|alert| alert.reason).filter(|reason| *reason != "AgentHalted").collect()
        }

        fn is_withheld(&self) -> bool {
            self.told.holds_back(&self.log, POISON) && !self.is_skipped()
        }

        fn is_skipped(&self) -> bool {
            self.told.skips(&self.log, POISON)
        }
    }

    #[test]
    fn it_is_given_up_once_every_agent_has_said_that_it_has_not_applied_it() {
        let mut world = World::new(&["a", "b"]);
        assert!(world.look().is_empty() && world.told.is_empty(), "nobody wants that");
        world.wants("7");
        assert_eq!((world.look(), world.is_withheld()), (vec!["SkipPending"], true));
        let first = world.told.clone();
        world.answers("a", false);
        assert_eq!((world.look(), &world.told), (vec!["SkipPending"], &first), "and is asked once");
        world.answers("b", false);
        let silent = Arc::new(pods::example("c", false));
        world.fetched.pods.push(silent);
        assert_eq!((world.look(), world.is_withheld()), (vec!["SkipPending"], true), "one never spoke");
        world.leave("c");
        let mut waiting = pods::example("d", false);
        let unscheduled =
            PodCondition { type_: "PodScheduled".into(), status: "False".into(), ..PodCondition::default() };
        waiting.status.as_mut().unwrap().conditions = Some(vec![unscheduled]);
        world.fetched.pods.push(Arc::new(waiting));
        assert_eq!((world.look(), world.is_skipped()), (vec![], true), "one has no node");
        let done = world.told.clone();
        assert_eq!((world.look(), &world.told), (vec![], &done), "the word may stay");
        world.told = Skips::default();
        assert_eq!((world.look(), &world.told), (vec![], &done), "the Secret was deleted");
    }

    #[test]
    fn who_has_applied_it_is_named_and_once_it_is_gone_all_are_asked_anew() {
        let mut world = World::new(&["a", "b"]);
        world.said("b").poisoned = None;
        world.wants("7");
        world.look();
        world.answers("a", false);
        world.answers("b", true);
        for _ in 0..2 {
            assert_eq!((world.look(), world.is_withheld()), (vec!["SkipRefused"], false));
        }
        let ends = Some(Time(world.fetched.now));
        Arc::make_mut(&mut world.fetched.pods[1]).metadata.deletion_timestamp = ends;
        for _ in 0..2 {
            // The hold resumes before the replacement pod starts.
            assert_eq!((world.look(), world.is_withheld()), (vec!["SkipPending"], true));
            world.answers("b", true);
        }
        world.leave("b");
        assert_eq!(
            (world.look(), world.is_skipped()),
            (vec!["SkipPending"], false),
            "the old answer is none"
        );
        world.answers("a", false);
        assert_eq!((world.look(), world.is_skipped()), (vec![], true));
    }

    #[test]
    fn a_skip_is_refused_unless_every_class_can_rebuild_from_before_it() {
        for (oldest, can_rebuild) in [(Some(6), true), (Some(7), false), (None, false)] {
            let mut world = World::new(&["a", "b"]);
            world.engine.order = Backend::Group("group".into());
            world.engine.classes.push(Class { name: "other".into(), ..world.engine.classes[0].clone() });
            let report = |position, oldest: Option<u64>| {
                let (position, trim_before) = (Position(position), oldest.map(Position));
                Some(decree_wire::snapshot::SnapshotReport { position, bytes: 1, time: 0, trim_before })
            };
            (world.said("a").class, world.said("a").snapshot) = ("opa".into(), report(5, Some(3)));
            // This pod is still restoring a snapshot that includes the command.
            let restoring = world.said("b");
            (restoring.class, restoring.poisoned, restoring.snapshot) =
                ("other".into(), None, report(20, oldest));
            world.wants("7");
            world.look();
            ["a", "b"].into_iter().for_each(|pod| world.answers(pod, false));
            let expected = if can_rebuild { vec![] } else { vec!["SkipRefused"] };
            assert_eq!(
                (world.look(), world.is_skipped(), world.is_withheld()),
                (expected, can_rebuild, false)
            );
        }
    }

    #[test]
    fn a_word_that_fits_nothing_is_refused_and_one_that_is_taken_back_forgotten() {
        for word in ["", "seven", "-1", "8"] {
            let mut world = World::new(&["a"]);
            world.wants(word);
            assert_eq!((world.look(), world.told.is_empty()), (vec!["SkipRefused"], true), "{word:?}");
        }
        let mut world = World::new(&["a"]);
        world.wants("7");
        world.look();
        world.fetched.object.annotations_mut().clear();
        assert!(world.look().is_empty() && world.told.is_empty());
    }

    #[test]
    fn what_a_person_took_back_is_not_given_up_before_the_application_was_mended_and_tried() {
        let mut world = World::new(&["a", "b"]);
        world.engine.classes[0].skips = true;
        world.said("b").poisoned = None;
        world.wants("7");
        assert_eq!((world.look(), world.is_withheld()), (vec!["SkipPending"], true));
        world.said("a").poisoned = None; // its pod was recreated and the command is held
        world.fetched.object.annotations_mut().clear();
        assert!(world.look().is_empty() && world.told.is_empty());
    }

    #[test]
    fn nobody_is_told_to_delete_the_pods_that_hold_a_groups_log() {
        let mut engine = example();
        let said = |engine: &Engine, [applied, not_applied, missing]: [&[&str]; 3]| {
            let [applied, not_applied, missing] = [applied, not_applied, missing]
                .map(|pods| pods.iter().map(|pod| (*pod).to_owned()).collect());
            has_applied(engine, POISON, &HoldResponses { applied, not_applied, missing }).message
        };
        assert!(said(&engine, [&["a", "b"], &["c"], &[]]).ends_with("kubectl -n shop delete pod a b"));
        engine.order = Backend::Group("voters".into());
        for few in [[&["a", "b"][..], &["c"], &[]], [&["a"], &["b"], &["c"]], [&["a"], &[], &[]]] {
            assert!(!said(&engine, few).contains("delete pod"), "{few:?}");
        }
        assert!(said(&engine, [&["a"], &["b", "c"], &[]]).ends_with("kubectl -n shop delete pod a"));
    }

    #[test]
    fn it_does_not_speak_of_the_log_that_took_its_place() {
        for answered in [true, false] {
            let mut world = World::new(&["a"]);
            world.wants("7");
            world.look();
            if answered {
                world.answers("a", false);
                world.look();
            }
            world.log = Incarnation("two".into());
            world.engine.classes[0].skips = true;
            assert_eq!(
                (world.look(), world.is_withheld()),
                (vec![], false),
                "{answered}: it stands in the old one"
            );
            // The rebuilt agent follows the new log and halts at the same position.
            world.engine.classes[0].skips = false;
            world.said("a").incarnation = Some(world.log.clone());
            assert_eq!((world.look(), world.is_withheld()), (vec!["SkipRefused"], false), "{answered}");
            world.fetched.object.annotations_mut().clear();
            assert!(world.look().is_empty() && world.told.is_empty());
            world.wants("7");
            assert_eq!((world.look(), world.is_withheld()), (vec!["SkipPending"], true), "{answered}");
        }
    }

    #[test]
    fn who_still_follows_a_log_that_is_gone_has_no_say() {
        for of_itself in [false, true] {
            let mut world = World::new(&["a", "b"]);
            world.engine.classes[0].skips = of_itself;
            let said = world.said("b");
            (said.incarnation, said.poisoned) = (Some(Incarnation("zero".into())), None);
            if !of_itself {
                world.wants("7");
            }
            assert_eq!((world.look(), world.is_withheld()), (vec!["SkipPending"], true));
            world.answers("a", false);
            world.answers("b", true);
            assert_eq!((world.look(), world.is_skipped()), (vec![], true));
        }
    }

    #[test]
    fn an_engine_that_says_so_gives_up_what_halts_every_live_agent_of_a_class() {
        let mut world = World::new(&["a", "b"]);
        world.engine.classes[0].skips = true;
        world.said("b").poisoned = None;
        assert!(world.look().is_empty() && world.told.is_empty(), "one goes on");
        world.said("b").poisoned = Some(POISON);
        assert_eq!((world.look(), world.is_withheld()), (vec!["SkipPending"], true));
        world.said("b").poisoned = None; // its pod was recreated in the meantime
        assert_eq!((world.look(), world.is_withheld()), (vec!["SkipPending"], true));
        world.fetched.view.agents.values_mut().for_each(|agent| agent.liveness = Liveness::Unknown);
        assert_eq!((world.look(), world.is_withheld()), (vec!["SkipPending"], true), "nobody is heard");
        let heard = std::mem::take(&mut world.fetched.view);
        assert_eq!((world.look(), world.is_withheld()), (vec!["SkipPending"], true), "or ever was");
        world.fetched.view = heard;
        world.answers("a", false);
        world.answers("b", false);
        assert_eq!((world.look(), world.is_skipped()), (vec![], true));
    }

    #[test]
    fn what_any_agent_ever_came_past_only_a_person_gives_up() {
        let mut world = World::new(&["a", "b"]);
        world.engine.classes[0].skips = true;
        let (log, at) = (Some(world.log.clone()), |position| Some(Position(position)));
        for name in ["a", "b"] {
            let said = world.said(name);
            (said.incarnation, said.head, said.position) = (log.clone(), at(20), at(6));
        }
        for _ in 0..2 {
            assert!(world.look().is_empty() && world.told.is_empty(), "it may be an old log");
        }
        for name in ["a", "b"] {
            let said = world.said(name);
            (said.head, said.position, said.poisoned) = (at(30), at(24), at(25));
        }
        assert_eq!(
            (world.look(), world.told.holds_back(&world.log, Position(25))),
            (vec!["SkipPending"], true)
        );

        // Every agent that passed the command is gone, and the replacements have no journal of it.
        let mut world = World::new(&["a"]);
        world.engine.classes[0].skips = true;
        let passed = Some(PlaceStatus { log: "one".into(), position: 1 });
        world.fetched.object.status =
            Some(DecisionEngineStatus { passed, ..DecisionEngineStatus::default() });
        let gone = Heartbeat { incarnation: log.clone(), position: at(7), ..suspect::example("uid-gone") };
        world.fetched.view.departed = Some(gone);
        assert!(world.look().is_empty() && world.told.is_empty(), "its client was told so");

        // A command that one class applied and that halts the other does not block skipping a newer one.
        let mut world = World::new(&["a", "b"]);
        let other = Class { name: "ml".into(), skips: true, ..world.engine.classes[0].clone() };
        world.engine.classes = vec![Class { skips: true, ..world.engine.classes[0].clone() }, other];
        let passed = Some(PlaceStatus { log: "one".into(), position: 1 });
        world.fetched.object.status =
            Some(DecisionEngineStatus { passed, ..DecisionEngineStatus::default() });
        let said = world.said("b");
        (said.incarnation, said.position, said.poisoned) = (log, at(8), at(9));
        world.fetched.view.agents.get_mut("uid-b").unwrap().class = "ml".into();
        assert_eq!(
            (world.look(), world.told.holds_back(&world.log, Position(9))),
            (vec!["SkipPending"], true)
        );
        world.wants("7");
        assert_eq!((world.look(), world.is_withheld()), (vec!["SkipPending"], true));
    }

    #[test]
    fn a_word_that_can_not_be_carried_out_does_not_keep_the_engine_from_its_own() {
        let mut world = World::new(&["a"]);
        world.engine.classes[0].skips = true;
        world.wants("9");
        assert_eq!((world.look(), world.is_withheld()), (vec!["SkipRefused", "SkipPending"], true));
        world.answers("a", false);
        assert_eq!((world.look(), world.is_skipped()), (vec!["SkipRefused"], true));
    }

    #[test]
    fn who_doubts_what_was_given_up_in_another_log_may_have_to_go() {
        let mut world = World::new(&["a"]);
        let skipped = vec![PlaceStatus { log: "one".into(), position: 7 }];
        world.fetched.object.status =
            Some(DecisionEngineStatus { skipped, ..DecisionEngineStatus::default() });
        for (log, doubt, is_skipped) in [("one", 7, true), ("one", 8, false), ("two", 7, false)] {
            let said = world.said("a");
            (said.incarnation, said.in_doubt) = (Some(Incarnation(log.into())), Some(Position(doubt)));
            assert_eq!(in_doubt_is_skipped(&world.fetched, "uid-a"), is_skipped, "{log} {doubt}");
        }
    }

    #[test]
    fn who_is_halted_is_told_how_to_give_up() {
        let world = World::new(&["a"]);
        let next =
            next(&world.engine, &world.fetched, &world.told, Some(Log { own: &world.log, ancestors: &[] }));
        let [Alert { reason: "AgentHalted", message }] = &next.alerts[..] else { panic!("{next:?}") };
        let command = "kubectl -n shop annotate decisionengine policy --overwrite decree.dev/skip=7";
        assert!(message.contains(command), "{message}");
    }
}
