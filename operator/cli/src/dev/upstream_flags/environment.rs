//! Warns about environment variables with which a call that works without Decree would fail.

use decree_crds::DecisionEngine;

/// `variable` reads the environment.
pub(in crate::dev) fn warnings(
    engine: &DecisionEngine,
    variable: impl Fn(&str) -> Option<String>,
) -> Vec<String> {
    let first_set = |names: &[&'static str]| {
        names.iter().find_map(|name| Some((*name, variable(name).filter(|value| !value.is_empty())?)))
    };
    let upstreams = &engine.spec.upstreams;
    let mut warnings = Vec::new();

    let exempt = first_set(&["no_proxy", "NO_PROXY"]).unwrap_or_default().1;
    let is_exempt = exempt.split(',').any(|host| matches!(host.trim(), "*" | "127.0.0.1" | "127.0.0.0/8"));
    if let Some((name, _)) = first_set(&["http_proxy", "HTTP_PROXY"])
        && !is_exempt
        && !upstreams.is_empty()
        && engine.spec.agents.iter().any(|class| class.app.deterministic.is_none())
    {
        warnings.push(format!(
            "warning: {name} is set, so without the hook, calls to the sidecar may go to that proxy. Add 127.0.0.1 to \
             NO_PROXY."
        ));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn warned(hook: &Value, variables: &[(&str, &str)]) -> String {
        let spec = json!({
            "upstreams": [{"name": "a", "url": "https://a", "matchUrl": "https://a"}],
            "agents": [{"class": "a", "app": {"port": 80, "deterministic": hook}}],
        });
        let engine = serde_json::from_value(json!({"metadata": {}, "spec": spec})).unwrap();
        let variable =
            |name: &str| variables.iter().find(|(set, _)| *set == name).map(|(_, value)| (*value).into());
        warnings(&engine, variable).concat()
    }

    #[test]
    fn a_proxy_is_named_unless_the_hook_or_no_proxy_bypasses_it() {
        let proxy = ("HTTP_PROXY", "http://proxy");
        assert!(warned(&Value::Null, &[proxy, ("NO_PROXY", "localhost")]).contains("HTTP_PROXY is set"));
        assert_eq!(warned(&Value::Null, &[proxy, ("NO_PROXY", "localhost, 127.0.0.1")]), "");
        assert_eq!(warned(&json!({"runtime": "Node"}), &[proxy]), "");
    }
}
