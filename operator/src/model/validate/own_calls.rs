//! Finds classes that would receive their own calls to another class.
//!
//! Such a call is a command of the other class, and by default every class receives every command. The caller then
//! handles its own request, and may call again, without end.

use decree_crds::DecisionEngine;
use decree_crds::engine::agents::{Agent, Service};
use decree_wire::pattern::{literal_head, may_match};
use http::Uri;

/// Whether `url` names the `service` of a class in `namespace`.
pub fn leads_to(url: &Uri, service: &Service, namespace: Option<&str>) -> bool {
    let host = url.host().unwrap_or_default().to_ascii_lowercase();
    let labels: Vec<_> = host.trim_end_matches('.').split('.').collect();
    let has_name = match labels[..] {
        [name] => name == service.name,
        [name, scope] | [name, scope, "svc"] | [name, scope, "svc", "cluster", "local"] => {
            name == service.name && Some(scope) == namespace
        }
        _ => false,
    };
    has_name && url.scheme_str() == Some("http") && i32::from(url.port_u16().unwrap_or(80)) == service.port
}

/// A warning for each class without `receive` that can call another class through a recorded upstream. A hook
/// records the calls to the `url` of any upstream.
pub fn own_call_warnings(engine: &DecisionEngine) -> Vec<String> {
    let spec = &engine.spec;
    let namespace = engine.metadata.namespace.as_deref();
    let warning = |caller: &Agent| {
        let others = || spec.agents.iter().filter(|agent| agent.class != caller.class);
        let (upstream, callee) = spec
            .upstreams
            .iter()
            .filter(|upstream| upstream.record || caller.app.deterministic.is_some())
            .find_map(|upstream| {
                let url = upstream.url.parse().ok()?;
                let callee = others().find(|agent| orders_requests_to(agent, &url, namespace))?;
                Some((&upstream.name, &callee.class))
            })?;
        Some(format!(
            "spec.agents[{}]: upstream {upstream} leads to class {callee}, whose commands this class receives too. If it \
             calls that upstream, it receives its own call, and may repeat it without end. Set receive: {{}} in this \
             class, or list in receive what it needs.",
            caller.class
        ))
    };
    spec.agents.iter().filter(|agent| agent.receive.is_none()).filter_map(warning).collect()
}

/// Whether a request under `url` can become a command of the class.
fn orders_requests_to(agent: &Agent, url: &Uri, namespace: Option<&str>) -> bool {
    let Some(replicate) = &agent.replicate else { return false };
    let base = url.path().trim_end_matches('/');
    let overlaps =
        |prefix: &str| literal_head(prefix).starts_with(base) || may_match(prefix, &format!("{base}/"));
    replicate.service.as_ref().is_some_and(|service| leads_to(url, service, namespace))
        && replicate.rules.iter().any(|rule| overlaps(&rule.path_prefix))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// The warnings about the classes `desk`, which has this `receive`, and `billing`.
    fn warnings(url: &str, record: bool, receive: &Value) -> Vec<String> {
        let class = |name: &str, receive: &Value| {
            let rules = json!([{"methods": ["POST"], "pathPrefix": "/a2a/tasks"}]);
            json!({"class": name, "app": {"port": 80}, "receive": receive, "replicate": {"service": {"name": name}, "rules": rules}})
        };
        let spec = json!({
            "upstreams": [{"name": "peer", "url": url, "record": record}],
            "agents": [class("desk", receive), class("billing", &Value::Null)],
        });
        let mut engine = DecisionEngine::new("e", serde_json::from_value(spec).unwrap());
        engine.metadata.namespace = Some("shop".into());
        own_call_warnings(&engine)
    }

    #[test]
    fn a_class_that_can_call_another_is_named_until_it_has_a_filter() {
        for url in ["http://billing", "http://billing.shop.svc:80/a2a/", "http://billing/a2a/tasks/new"] {
            let found = warnings(url, true, &Value::Null);
            assert_eq!(found.len(), 1, "{url}");
            assert!(
                found[0].starts_with("spec.agents[desk]: upstream peer leads to class billing"),
                "{found:?}"
            );
            assert_eq!(warnings(url, true, &json!({})), [""; 0]);
        }
    }

    #[test]
    fn calls_that_cannot_come_back_cause_no_warning() {
        for url in ["http://billing.other", "http://billing:81", "https://billing", "http://billing/search"] {
            assert_eq!(warnings(url, true, &Value::Null), [""; 0], "{url}");
        }
        assert_eq!(warnings("http://billing", false, &Value::Null), [""; 0]);
    }
}
