//! Gives a generator to each class whose spec names none, and reports those that keep an older one. No I/O.
//!
//! A log on a topic starts before any pod, so the operator cannot know what the sidecars of `sidecar.image` support.
//! Such a log starts with an old generator, and `status.generatorsPending` lets it change once, when they report.

use super::action::Plan;
use decree_crds::DecisionEngine;
use decree_crds::engine::status::GeneratorStatus;
use decree_wire::hook::{
    Capability, GENERATOR_2_LEVEL, GENERATOR_4_LEVEL, GENERATOR_5_LEVEL, GENERATOR_6_LEVEL,
    GENERATOR_7_LEVEL, choose_generator,
};
use decree_wire::settings::{ClassExtensions, DETERMINISTIC_LEVEL, Settings};

use crate::controller::conditions::find_true;
use crate::controller::engine::observed::Fetched;
use crate::model::conditions::Alert;
use crate::model::generator::{CONDITION, message_prefix};
use crate::remediation::outdated;

/// The deterministic classes whose spec names no generator.
fn unset(object: &DecisionEngine) -> impl Iterator<Item = &str> {
    let agents = object.spec.agents.iter();
    agents
        .filter(|agent| agent.app.deterministic.as_ref().is_some_and(|hook| hook.generator.is_none()))
        .map(|agent| agent.class.as_str())
}

/// Completes the `wanted` settings. `current` returns the generator that a class has in the log.
pub(super) fn inherit(wanted: &mut Settings, object: &DecisionEngine, current: impl Fn(&str) -> Option<u32>) {
    let level = wanted.level();
    for name in unset(object) {
        let class = wanted.classes.get_mut(name);
        if let Some(hook) = class.and_then(|class| class.extensions.deterministic.as_mut()) {
            hook.generator = choose_generator(None, current(name), level);
        }
    }
}

/// The level of the newest generator that every sidecar supports. `None` if that is unknown, or no class would get it.
pub(super) fn newest_level(fetched: &Fetched) -> Option<u32> {
    unset(&fetched.object).next()?;
    let supported = outdated::level(&fetched.view, &fetched.pods);
    let levels = [
        GENERATOR_7_LEVEL,
        GENERATOR_6_LEVEL,
        GENERATOR_5_LEVEL,
        GENERATOR_4_LEVEL,
        GENERATOR_2_LEVEL,
        DETERMINISTIC_LEVEL,
    ];
    levels.into_iter().find(|level| *level <= supported)
}

/// Whether a class names no generator, and the sidecars have not reported which ones they support.
pub(super) fn awaits_sidecars(fetched: &Fetched) -> bool {
    unset(&fetched.object).next().is_some() && newest_level(fetched).is_none()
}

/// Records the generators of the `effective` settings, which must be those that this round wants.
pub(crate) fn record(effective: &Settings, fetched: &Fetched, plan: &mut Plan) {
    let of_class = |class: &String| {
        Some(GeneratorStatus { class: class.clone(), generator: effective.generator(class)?.cast_signed() })
    };
    plan.generators = effective.classes.keys().filter_map(of_class).collect();
    plan.generators_pending &= awaits_sidecars(fetched);
}

/// Repeats the stored condition. An older operator reads the generators from it, so it must outlast an outage.
pub(super) fn stored_alert(object: &DecisionEngine) -> Option<Alert> {
    let condition = find_true(&object.status.as_ref()?.conditions, CONDITION)?;
    Some(Alert { reason: CONDITION, message: condition.message.clone() })
}

/// Replaces the [stored alert](stored_alert) with one for these `settings`.
pub(super) fn report(settings: &Settings, object: &DecisionEngine, alerts: &mut Vec<Alert>) {
    alerts.retain(|alert| alert.reason != CONDITION);
    let mut sentences = Vec::new();
    let mut has_weak_signatures = false;
    let mut lacks_calls = false;
    for class in unset(object) {
        let Some(generator) = settings.generator(class) else { continue };
        let is_weak = !Capability::SignatureNonces.is_in(generator);
        let is_lacking = settings.classes.get(class).is_some_and(|class| {
            let ClassExtensions { routed, streamed, .. } = &class.extensions;
            !routed.is_empty() && !Capability::Routes.is_in(generator)
                || !streamed.is_empty() && !Capability::StreamedCalls.is_in(generator)
        });
        if is_weak || is_lacking {
            sentences.push(format!("{}{generator} from its log.", message_prefix(class)));
        }
        has_weak_signatures |= is_weak;
        lacks_calls |= is_lacking;
    }
    if sentences.is_empty() {
        return;
    }
    if has_weak_signatures {
        sentences.push("Its signatures can reveal their key.".into());
    }
    if lacks_calls {
        sentences.push("The matchUrl and stream of upstreams do not take effect in it.".into());
    }
    let needed = if lacks_calls { Capability::Routes } else { Capability::SignatureNonces };
    sentences.push(format!("Set app.deterministic.generator to {} or later.", needed.first_generator()));
    alerts.push(Alert { reason: CONDITION, message: sentences.join(" ") });
}

#[cfg(test)]
mod tests {
    use decree_crds::engine::status::{SettingsStatus, TopicStatus};
    use decree_wire::settings::HookSettings;

    use super::super::tests::{action_names, fetched, provisioned};
    use super::super::{Action, Plan, level, plan};
    use super::*;
    use crate::backend::log::{Error, Scan};
    use crate::controller::cache::engines::SettingsScan;
    use crate::controller::conditions;
    use crate::model::generator::in_status;
    use crate::model::spec::{Engine, example};

    fn engine(generator: u32) -> Engine {
        let mut hook = HookSettings::default();
        hook.generator = generator;
        let mut engine = example();
        engine.classes[0].settings.extensions.deterministic = Some(hook);
        engine
    }

    /// As validated from a spec that names no generator.
    fn unnamed() -> Engine {
        engine(HookSettings::default().generator)
    }

    fn settings(generator: u32, level: u32) -> Box<Settings> {
        Box::new(engine(generator).settings_at("cluster", Some(level)))
    }

    /// An engine without a status or a generator. Its log begins with generator 1 and has `last` at position 5.
    fn recreated(last: Box<Settings>) -> Fetched {
        let mut topics = provisioned();
        topics.log.as_mut().unwrap().1 = Scan::Settings { position: 0, settings: settings(1, 8) };
        let mut state = fetched(Some(Ok(topics)));
        let agents = "[{class: opa, app: {port: 80, deterministic: {runtime: Node}}}]";
        state.object.spec.agents = serde_yaml::from_str(agents).unwrap();
        state.read = Some(SettingsScan { last: Some((5, last)), next: 6, end: true, unreadable: None });
        state
    }

    fn store(plan: &Plan, state: &mut Fetched) {
        let status = state.object.status.get_or_insert_default();
        status.topic.clone_from(&plan.topic);
        status.conditions.clear();
        for alert in &plan.alerts {
            let mut condition = conditions::example(&[(alert.reason, "True")]).remove(0);
            condition.message.clone_from(&alert.message);
            status.conditions.push(condition);
        }
    }

    fn log_actions(plan: &Plan) -> Vec<&'static str> {
        action_names(plan).into_iter().filter(|name| ["read", "settings"].contains(name)).collect()
    }

    fn appended(plan: &Plan) -> Option<u32> {
        plan.actions.iter().find_map(|action| match action {
            Action::AppendSettings(settings) => settings.generator("opa"),
            _ => None,
        })
    }

    #[test]
    fn a_new_log_starts_with_the_newest_generator_unless_its_image_is_unknown() {
        let mut state = recreated(settings(2, 11));
        assert_eq!(level::first_settings(&unnamed(), &state).generator("opa"), Some(7));
        state.object.spec.sidecar.image = Some("sidecar:older".into());
        assert_eq!(level::first_settings(&unnamed(), &state).generator("opa"), Some(1));
        state.object.spec.sidecar.image = None;
        state.object.spec.agents[0].app.deterministic.as_mut().unwrap().generator = Some(2);
        assert_eq!(level::first_settings(&unnamed(), &state).generator("opa"), Some(2));
    }

    #[test]
    fn a_recreated_engine_keeps_and_reports_the_generator_of_the_last_entry() {
        for (generator, level) in [(1, 10), (2, 11), (2, 20), (4, 19), (4, 20), (5, 20), (5, 21)] {
            let mut state = recreated(settings(generator, level));
            let planned = plan(&unnamed(), &state);
            assert_eq!(log_actions(&planned), [""; 0], "{generator} at {level}");
            assert_eq!(planned.alerts.iter().any(|alert| alert.reason == CONDITION), generator < 5);
            store(&planned, &mut state);
            assert_eq!(in_status(&state.object, "opa"), Some(generator));

            let mut changed = unnamed();
            changed.classes[0].settings.max_attempts = 3;
            assert_eq!(appended(&plan(&changed, &state)), Some(generator));
            state.read = None;
            assert_eq!(log_actions(&plan(&unnamed(), &state)), [""; 0], "after a restart");
        }
    }

    #[test]
    fn routes_are_reported_until_the_class_has_their_generator() {
        let mut routing = unnamed();
        routing.classes[0].settings.extensions.routed.insert("llm".into(), "https://llm".into());
        let message = |generator| {
            let alerts = plan(&routing, &recreated(settings(generator, 22))).alerts;
            alerts.into_iter().find(|alert| alert.reason == CONDITION).map(|alert| alert.message)
        };
        let expected = "Class opa keeps generator 6 from its log. The matchUrl and stream of upstreams do not take \
                        effect in it. Set app.deterministic.generator to 7 or later.";
        assert_eq!(message(6).as_deref(), Some(expected));
        assert_eq!(message(7), None);
    }

    #[test]
    fn nothing_is_appended_before_the_log_has_been_read() {
        let mut state = recreated(settings(4, 20));
        state.read.as_mut().unwrap().end = false;
        assert_eq!(log_actions(&plan(&unnamed(), &state)), ["read"]);
        state.read = None;
        assert_eq!(log_actions(&plan(&unnamed(), &state)), ["read"]);
    }

    #[test]
    fn the_status_keeps_the_generator_through_an_outage_and_the_loss_of_the_entry() {
        let mut state = recreated(settings(4, 20));
        let settled = plan(&unnamed(), &state);
        store(&settled, &mut state);
        let topics = state.topics.replace(Err(Error::Unreachable("x".into())));
        let outage = plan(&unnamed(), &state);
        assert_eq!(appended(&outage), None);
        assert!(outage.alerts.contains(&stored_alert(&state.object).unwrap()));

        state.topics = topics;
        state.read.as_mut().unwrap().last = None;
        let topic: &mut TopicStatus = state.object.status.as_mut().unwrap().topic.as_mut().unwrap();
        topic.settings = topic.settings.take().map(SettingsStatus::invalidated);
        assert_eq!(appended(&plan(&unnamed(), &state)), Some(4));
    }

    /// Plans a round, and stores its status.
    fn reconcile(state: &mut Fetched) -> Plan {
        let planned = plan(&unnamed(), state);
        store(&planned, state);
        let status = state.object.status.as_mut().unwrap();
        status.generators.clone_from(&planned.generators);
        status.generators_pending = planned.generators_pending;
        planned
    }

    #[test]
    fn the_status_has_the_generator_without_the_condition() {
        for (generator, level) in [(4, 20), (5, 21), (6, 21), (6, 22), (7, 22)] {
            let mut state = recreated(settings(generator, level));
            assert_eq!(appended(&reconcile(&mut state)), None);
            state.object.status.as_mut().unwrap().conditions.clear();
            assert_eq!(in_status(&state.object, "opa"), Some(generator));
        }
    }

    #[test]
    fn a_new_log_with_its_own_image_gets_the_newest_generator_once_its_sidecars_report() {
        for (reported, generator, level) in [(22, 7, 22), (21, 6, 21), (20, 5, 20), (19, 4, 17), (15, 2, 11)]
        {
            let mut state = recreated(settings(1, 8));
            state.object.spec.sidecar.image = Some("mirror/sidecar".into());
            let mut first = Plan::default();
            super::super::settings::plan_first(&unnamed(), &state, &mut first);
            state.object.status.as_mut().unwrap().generators_pending = first.generators_pending;
            assert_eq!(appended(&reconcile(&mut state)), None);

            state.view = level::tests::agents(&[22, reported]).view;
            assert_eq!(level::first_settings(&unnamed(), &state).generator("opa"), Some(generator));
            assert_eq!(appended(&reconcile(&mut state)), Some(generator));
            state.read.as_mut().unwrap().last = Some((6, settings(generator, level)));
            assert_eq!(appended(&reconcile(&mut state)), None);
            assert!(!state.object.status.as_ref().unwrap().generators_pending);

            state.view = level::tests::agents(&[22, 22]).view;
            assert_eq!(appended(&reconcile(&mut state)), None, "an upgrade alone");
        }
    }

    #[test]
    fn an_existing_log_with_its_own_image_keeps_its_generator() {
        let mut state = recreated(settings(1, 8));
        state.object.spec.sidecar.image = Some("mirror/sidecar".into());
        reconcile(&mut state);
        state.view = level::tests::agents(&[20]).view;
        assert_eq!(appended(&reconcile(&mut state)), None);
        assert_eq!(in_status(&state.object, "opa"), Some(1));
    }
}
