//! Validates which calls to upstreams are recorded, routed and streamed.

use decree_crds::DecisionEngine;
use decree_crds::engine::agents::Agent;
use decree_crds::engine::upstreams::Upstream;
use decree_wire::hook::Capability;
use decree_wire::hook::route::{self, MAX_LIST, Prefix, Routes};

use crate::model::conditions::ValidationErrors;
use crate::model::spec::Class;

/// Whether a class has a hook, and names no generator that is too old for `matchUrl`.
pub fn may_route(class: &Agent) -> bool {
    let can_route = |generator: i32| Capability::Routes.is_in(generator.unsigned_abs());
    class.app.deterministic.as_ref().is_some_and(|hook| hook.generator.is_none_or(can_route))
}

/// Adds the recorded upstreams to the settings of every class. Only a class with a hook gets their routes.
pub(super) fn add(object: &DecisionEngine, classes: &mut [Class], errors: &mut ValidationErrors) {
    let mut recorded = Vec::new();
    let mut streamed = Vec::new();
    let mut routed = Routes::new();
    for upstream in &object.spec.upstreams {
        let name = &upstream.name;
        if upstream.record {
            recorded.push(name.clone());
        }
        if upstream.stream {
            errors.require(upstream.record, format!("spec.upstreams[{name}].stream requires record: true"));
            streamed.push(name.clone());
        }
        match upstream.match_url.as_ref().map(|url| prefix(upstream, url, &routed)) {
            Some(Ok(prefix)) => _ = routed.insert(name.clone(), prefix),
            Some(Err(error)) => errors.require(false, format!("spec.upstreams[{name}].matchUrl {error}")),
            None => {}
        }
    }
    errors.require(
        routed.is_empty() || object.spec.agents.iter().any(may_route),
        "spec.upstreams[].matchUrl requires a class with app.deterministic, and generator 7 or later",
    );
    errors.require(
        route::list(&routed).len() <= MAX_LIST,
        format!(
            "spec.upstreams[].matchUrl and the names of those upstreams must fit in {MAX_LIST} bytes together"
        ),
    );
    for class in classes {
        let extensions = &mut class.settings.extensions;
        extensions.recorded.clone_from(&recorded);
        extensions.streamed.clone_from(&streamed);
        if extensions.deterministic.is_some() {
            extensions.routed.clone_from(&routed);
        }
    }
}

/// The normal form of the upstream's `match_url`, or what is wrong with it.
fn prefix(upstream: &Upstream, match_url: &str, earlier: &Routes) -> Result<String, String> {
    let prefix = match_url.parse::<Prefix>()?.to_string();
    if !upstream.record {
        return Err("requires record: true".into());
    }
    if !route::is_same_origin(&prefix, &upstream.url) {
        return Err(
            "must have the scheme, host and port of url, because calls carry the application's credentials"
                .into(),
        );
    }
    match earlier.iter().find(|(_, other)| **other == prefix) {
        Some((other, _)) => Err(format!("must differ from that of upstream {other}")),
        None => Ok(prefix),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Validates `upstreams` for a class with this `hook` and a class with none.
    fn classes(upstreams: &Value, hook: &Value) -> Result<Vec<Class>, String> {
        let class = |name: &str, hook: &Value| json!({"class": name, "app": {"port": 80, "deterministic": hook}, "apply": {"path": "/"}});
        let agents = [class("hooked", hook), class("plain", &Value::Null)];
        let spec = json!({"consensusGroup": {"name": "g"}, "upstreams": upstreams, "agents": agents});
        let object = serde_json::from_value(json!({"metadata": {"name": "e"}, "spec": spec})).unwrap();
        crate::model::validate::validate(&object)
            .map(|engine| engine.classes)
            .map_err(|problem| problem.message)
    }

    fn routed(name: &str, match_url: &str) -> Value {
        json!({"name": name, "url": "https://a/secret", "record": true, "matchUrl": match_url})
    }

    #[test]
    fn the_log_gets_the_prefix_and_not_the_url() {
        let streamed = json!({"name": "s", "url": "http://s", "record": true, "stream": true});
        let upstreams = json!([routed("a", "https://A:443/v1/"), streamed]);
        let [hooked, plain] = classes(&upstreams, &json!({"runtime": "Node"})).unwrap().try_into().unwrap();
        assert_eq!(route::list(&hooked.settings.extensions.routed), "a=https://a/v1");
        assert!(plain.settings.extensions.routed.is_empty());
        assert_eq!(plain.settings.extensions.streamed, ["s"]);
    }

    #[test]
    fn mistakes_are_named() {
        let long = |index| routed(&format!("u{index}"), &format!("https://a/{index}{}", "x".repeat(500)));
        for (upstreams, expected) in [
            (json!([routed("a", "https://b")]), "[a].matchUrl must have the scheme, host and port of url"),
            (json!([routed("a", "http://a")]), "[a].matchUrl must have the scheme"),
            (json!([routed("a", "https://a/?key=1")]), "[a].matchUrl must be http://"),
            (json!([routed("a", "https://a"), routed("b", "https://a/")]), "differ from that of upstream a"),
            (json!([{"name": "a", "url": "http://a", "matchUrl": "http://a"}]), "matchUrl requires record"),
            (json!([{"name": "a", "url": "http://a", "stream": true}]), "stream requires record"),
            ((0..8).map(long).collect(), "must fit in 4096 bytes"),
        ] {
            let error = classes(&upstreams, &json!({"runtime": "Node"})).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
        for hook in [Value::Null, json!({"runtime": "Node", "generator": 6})] {
            let error = classes(&json!([routed("a", "https://a")]), &hook).unwrap_err();
            assert!(error.contains("generator 7 or later"), "{error}");
        }
    }
}
