//! Warns about environment variables with which a call that works without Decree would fail.

use decree_crds::DecisionEngine;

/// Variables with a private CA that the application's clients read, and the sidecar does not.
const CA_VARIABLES: [&str; 4] =
    ["REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE", "AWS_CA_BUNDLE", "NODE_EXTRA_CA_CERTS"];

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

    let needs_system_roots = upstreams.iter().any(|upstream| {
        upstream.match_url.is_some() && upstream.url.starts_with("https://") && upstream.tls.is_none()
    });
    if let Some((name, _)) = first_set(&CA_VARIABLES)
        && needs_system_roots
        && first_set(&["SSL_CERT_FILE", "SSL_CERT_DIR"]).is_none()
    {
        warnings.push(format!(
            "warning: the sidecar makes the recorded calls, and does not read {name}. If they need a private CA, set \
             SSL_CERT_FILE."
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

    #[test]
    fn a_ca_that_only_the_application_reads_is_named() {
        let own = ("NODE_EXTRA_CA_CERTS", "ca.pem");
        assert!(warned(&Value::Null, &[own]).contains("does not read NODE_EXTRA_CA_CERTS"));
        assert_eq!(warned(&Value::Null, &[own, ("SSL_CERT_FILE", "ca.pem")]), "");
    }
}
