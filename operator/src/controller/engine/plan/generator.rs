//! Chooses the generator of each class with a hook, and reports the classes that lack the newest. No I/O.
//!
//! A class gets the newest generator of the log's level, with three exceptions:
//!
//! - Its spec names a generator.
//! - The engine has `decree.dev/max-protocol-level`.
//! - Its generator is below 5. Its owner may first have to rotate signing keys, or give several workers a volume.

use std::collections::BTreeSet;

use decree_crds::DecisionEngine;
use decree_crds::engine::status::GeneratorStatus;
use decree_wire::direct_call::is_loopback;
use decree_wire::hook::direct::DirectAddresses;
use decree_wire::hook::{Capability, choose_generator};
use decree_wire::settings::{ClassExtensions, Settings};
use http::Uri;

use super::level;
use crate::controller::engine::observed::Fetched;
use crate::model::conditions::Alert;
use crate::model::spec::Engine;

/// The generator that the spec names for `class`.
fn named(object: &DecisionEngine, class: &str) -> Option<u32> {
    let agent = object.spec.agents.iter().find(|agent| agent.class == class)?;
    agent.app.deterministic.as_ref()?.generator.map(i32::unsigned_abs)
}

fn awaits_owner(generator: u32) -> bool {
    !Capability::SignatureNonces.is_in(generator)
}

/// Sets the generators of the `wanted` settings. `current` returns the one that a class has in the log.
pub(super) fn choose(wanted: &mut Settings, fetched: &Fetched, current: impl Fn(&str) -> Option<u32>) {
    let level = wanted.level();
    let is_pinned = level::is_pinned(fetched);
    for (name, class) in &mut wanted.classes {
        let Some(hook) = &mut class.extensions.deterministic else { continue };
        let kept = current(name).filter(|generator| is_pinned || awaits_owner(*generator));
        hook.generator = choose_generator(named(&fetched.object, name), kept, level);
        if Capability::AllCalls.is_in(hook.generator) {
            hook.direct.in_pod = true;
            hook.direct.upstream_ports = ports_in_pod(&fetched.object);
        } else {
            hook.direct = DirectAddresses::default();
        }
    }
}

/// The ports of the upstreams that lie within each pod.
fn ports_in_pod(object: &DecisionEngine) -> BTreeSet<u16> {
    let urls = object.spec.upstreams.iter().filter_map(|upstream| upstream.url.parse::<Uri>().ok());
    let default_port = |url: &Uri| if url.scheme_str() == Some("https") { 443 } else { 80 };
    let local = urls.filter(|url| url.host().is_some_and(is_loopback));
    local.map(|url| url.port_u16().unwrap_or_else(|| default_port(&url))).collect()
}

/// The value of `status.generators` for the `effective` settings.
pub(super) fn status(effective: &Settings) -> Vec<GeneratorStatus> {
    let of_class = |class: &String| {
        Some(GeneratorStatus { class: class.clone(), generator: effective.generator(class)?.cast_signed() })
    };
    effective.classes.keys().filter_map(of_class).collect()
}

/// Reports each class whose generator in the `wanted` settings is not the newest, or not the one that it names.
pub(super) fn report(engine: &Engine, fetched: &Fetched, wanted: &Settings) -> Vec<Alert> {
    let newest = choose_generator(None, None, wanted.level());
    let mut alerts = Vec::new();
    for (name, class) in &wanted.classes {
        let Some(generator) = wanted.generator(name) else { continue };
        let named = named(&fetched.object, name);
        if let Some(named) = named.filter(|named| *named > generator) {
            let message = format!(
                "Class {name} names generator {named}, and has {generator} until the log's protocol level rises."
            );
            alerts.push(Alert { reason: level::PENDING, message });
        } else if let Some(alert) = outdated(name, generator, &class.extensions, newest) {
            alerts.push(alert);
        } else if generator < newest && named.is_some() {
            let message = format!(
                "Class {name} names generator {generator}, so it lacks the fixes of generator {newest}. Remove \
                 app.deterministic.generator to get each new one."
            );
            alerts.push(Alert { reason: "GeneratorPinned", message });
        } else if generator < newest {
            let held = format!("class {name} at generator {generator}, although {newest} is available");
            alerts.push(level::pinned(engine, &held));
        }
    }
    alerts
}

/// Reports a generator that is unsafe, or that lacks a feature which the class uses.
fn outdated(name: &str, generator: u32, class: &ClassExtensions, newest: u32) -> Option<Alert> {
    let lacks_routes = !class.routed.is_empty() && !Capability::Routes.is_in(generator);
    let lacks_streams = !class.streamed.is_empty() && !Capability::StreamedCalls.is_in(generator);
    let mut gaps = Vec::new();
    if awaits_owner(generator) {
        gaps.push(
            "Its signatures can reveal their key: see docs/reference/older-logs.md#switch-to-generator-5.",
        );
    }
    if lacks_routes || lacks_streams {
        gaps.push("The matchUrl and stream of upstreams do not take effect in it.");
    }
    (!gaps.is_empty()).then(|| Alert {
        reason: "GeneratorOutdated",
        message: format!(
            "Class {name} has generator {generator}. {} Set app.deterministic.generator to {newest}.",
            gaps.join(" ")
        ),
    })
}

#[cfg(test)]
mod tests {
    use decree_crds::engine::status::SettingsStatus;
    use decree_wire::settings::HookSettings;

    use super::super::level::tests::{pinning, with_agents};
    use super::super::settings::first_settings;
    use super::super::tests::{action_names, appended, store, with_last_settings};
    use super::super::{Plan, plan};
    use super::*;
    use crate::backend::log::Error;
    use crate::model::spec::example;

    fn engine() -> Engine {
        let mut engine = example();
        engine.classes[0].settings.extensions.deterministic = Some(HookSettings::default());
        engine
    }

    /// An engine without a status, whose spec names no generator and whose pod and operator have level 22.
    fn in_log(generator: u32, level: u32) -> Fetched {
        let mut last = Settings { level: Some(level), ..engine().settings("cluster") };
        last.classes.get_mut("opa").unwrap().extensions.deterministic.as_mut().unwrap().generator = generator;
        let mut state = with_agents(&[22], with_last_settings(last));
        state.newest_level = 22;
        let agents = "[{class: opa, app: {port: 80, deterministic: {runtime: Node}}}]";
        state.object.spec.agents = serde_yaml::from_str(agents).unwrap();
        state
    }

    fn naming(generator: i32, mut state: Fetched) -> Fetched {
        state.object.spec.agents[0].app.deterministic.as_mut().unwrap().generator = Some(generator);
        state
    }

    /// The generator in the appended settings, and the reported reasons.
    fn outcome(state: &Fetched) -> (Option<u32>, Vec<&'static str>) {
        let planned = plan(&engine(), state);
        let generator = appended(&planned).and_then(|settings| settings.generator("opa"));
        (generator, planned.alerts.iter().map(|alert| alert.reason).collect())
    }

    fn log_actions(plan: &Plan) -> Vec<&'static str> {
        action_names(plan).into_iter().filter(|name| ["read", "settings"].contains(name)).collect()
    }

    #[test]
    fn a_new_log_starts_with_the_newest_generator_unless_the_class_names_one() {
        let first = |state: &Fetched| first_settings(&engine(), state).generator("opa");
        let mut state = pinning("22", with_agents(&[], in_log(2, 11)));
        state.object.spec.sidecar.image = Some("mirror/sidecar".into());
        assert_eq!(first(&state), Some(7));
        assert_eq!(first(&naming(2, state)), Some(2));
    }

    #[test]
    fn a_class_from_generator_5_on_gets_the_newest() {
        for (generator, level) in [(5, 20), (6, 21), (5, 22), (6, 22)] {
            assert_eq!(outcome(&in_log(generator, level)), (Some(7), vec![]), "{generator} at {level}");
        }
        assert_eq!(outcome(&in_log(7, 22)), (None, vec![]));
    }

    #[test]
    fn a_class_below_generator_5_waits_for_its_owner_while_the_level_rises() {
        for (generator, level, kept) in [(1, 10, 2), (2, 11, 2), (4, 19, 4)] {
            assert_eq!(outcome(&in_log(generator, level)), (Some(kept), vec!["GeneratorOutdated"]));
        }
        assert_eq!(outcome(&in_log(4, 22)), (None, vec!["GeneratorOutdated"]));
        assert_eq!(outcome(&naming(7, in_log(4, 22))), (Some(7), vec![]));
    }

    #[test]
    fn a_pin_holds_the_generator_unless_the_class_names_another() {
        assert_eq!(outcome(&pinning("22", in_log(6, 22))), (None, vec!["ProtocolLevelPinned"]));
        assert_eq!(outcome(&pinning("22", in_log(5, 20))), (Some(5), vec!["ProtocolLevelPinned"]));
        assert_eq!(outcome(&pinning("22", in_log(7, 22))), (None, vec![]));
        assert_eq!(outcome(&pinning("22", naming(7, in_log(6, 22)))), (Some(7), vec![]));
    }

    #[test]
    fn a_named_generator_is_kept_and_reported_unless_it_is_the_newest() {
        assert_eq!(outcome(&naming(6, in_log(6, 22))), (None, vec!["GeneratorPinned"]));
        assert_eq!(outcome(&naming(5, in_log(7, 22))), (Some(5), vec!["GeneratorPinned"]));
        assert_eq!(outcome(&naming(4, in_log(4, 22))), (None, vec!["GeneratorOutdated"]));
        assert_eq!(outcome(&naming(7, in_log(7, 22))), (None, vec![]));
    }

    #[test]
    fn a_named_generator_waits_for_its_level() {
        assert_eq!(outcome(&naming(8, in_log(7, 22))), (None, vec![level::PENDING]));
    }

    #[test]
    fn routes_are_reported_while_the_class_lacks_their_generator() {
        let mut routing = engine();
        routing.classes[0].settings.extensions.routed.insert("llm".into(), "https://llm".into());
        let message = "Class opa has generator 6. The matchUrl and stream of upstreams do not take effect in it. Set \
                       app.deterministic.generator to 7.";
        let expected = Alert { reason: "GeneratorOutdated", message: message.into() };
        assert_eq!(plan(&routing, &pinning("22", in_log(6, 22))).alerts, [expected]);
        assert_eq!(plan(&routing, &in_log(6, 22)).alerts, []);
    }

    #[test]
    fn nothing_is_appended_before_the_log_has_been_read() {
        let mut state = in_log(4, 20);
        state.read.as_mut().unwrap().end = false;
        assert_eq!(log_actions(&plan(&engine(), &state)), ["read"]);
        state.read = None;
        assert_eq!(log_actions(&plan(&engine(), &state)), ["read"]);
    }

    #[test]
    fn the_status_keeps_the_generator_through_a_restart_an_outage_and_the_loss_of_the_entry() {
        let mut state = in_log(4, 22);
        store(&plan(&engine(), &state), &mut state);
        let scan = state.read.take();
        assert_eq!(log_actions(&plan(&engine(), &state)), [""; 0], "after a restart");

        let topics = state.topics.replace(Err(Error::Unreachable("x".into())));
        store(&plan(&engine(), &state), &mut state);
        state.topics = topics;
        state.read = scan;
        state.read.as_mut().unwrap().last = None;
        let topic = state.object.status.as_mut().unwrap().topic.as_mut().unwrap();
        topic.settings = topic.settings.take().map(SettingsStatus::invalidated);
        assert_eq!(outcome(&state).0, Some(4));
    }

    #[test]
    fn the_status_has_the_generator_of_a_log_that_waits_for_its_level() {
        let mut state = with_agents(&[21], in_log(6, 21));
        store(&plan(&engine(), &state), &mut state);
        assert_eq!(state.object.generator("opa"), Some(6));
    }
}
