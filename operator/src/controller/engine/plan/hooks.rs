//! Turns `deterministic` on only once every pod of a class has the hook. No I/O.

use decree_wire::settings::Settings;

use crate::controller::engine::observed::Fetched;
use crate::remediation::outdated;

/// Postpones `deterministic` for each class that still has a pod without the hook, because that pod would stop at the
/// next command. It stays on wherever the `effective` settings have it.
pub(super) fn await_hooks(mut wanted: Settings, fetched: &Fetched, effective: Option<&Settings>) -> Settings {
    for (name, class) in &mut wanted.classes {
        let is_on = effective.is_some_and(|settings| settings.generator(name).is_some());
        if !is_on && outdated::lacks_hook(&fetched.pods, name) {
            class.extensions.deterministic = None;
        }
    }
    wanted
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use decree_wire::pod::env::DETERMINISTIC;
    use decree_wire::settings::HookSettings;
    use serde_json::json;

    use super::super::settings::first_settings;
    use super::super::tests::fetched;
    use super::*;
    use crate::model::spec::example;

    /// One pod for each of the `variables`, whose sidecar has it.
    fn with_pods(variables: &[&str]) -> Fetched {
        let status = json!({
            "operator": "", "engine": "policy", "class": "opa", "application": "opa", "container": "decree",
            "image": "", "volumes": [],
        });
        let pod = |variable| {
            let sidecar = json!({"name": "decree", "env": [{"name": variable, "value": "Node"}]});
            let pod = json!({
                "metadata": {"annotations": {"decree.dev/status": status.to_string()}},
                "spec": {"containers": [], "initContainers": [sidecar]},
            });
            Arc::new(serde_json::from_value(pod).unwrap())
        };
        Fetched { pods: variables.iter().map(pod).collect(), ..fetched(None) }
    }

    #[test]
    fn a_class_becomes_deterministic_once_all_its_pods_have_the_hook_and_then_stays_so() {
        let mut engine = example();
        engine.classes[0].settings.extensions.deterministic = Some(HookSettings::default());
        let all = with_pods(&[DETERMINISTIC; 2]);
        let some = with_pods(&[DETERMINISTIC, "OTHER"]);
        let is_on = |settings: &Settings| settings.generator("opa").is_some();
        let on = first_settings(&engine, &all);
        let off = first_settings(&engine, &some);
        assert!(is_on(&on) && !is_on(&off) && is_on(&first_settings(&engine, &with_pods(&[]))));
        assert!(!is_on(&await_hooks(on.clone(), &some, Some(&off))));
        assert!(is_on(&await_hooks(on.clone(), &all, Some(&off))));
        assert!(is_on(&await_hooks(on.clone(), &some, Some(&on))));
    }
}
