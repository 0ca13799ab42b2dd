//! Decides whether `rules[].except` exempts a request from the log. No I/O.
//!
//! Exempting a write makes replicas diverge. A request is therefore ordered if the application might interpret it
//! differently, or if any rule that matches it does not exempt it.

use decree_wire::document::Rule;
use decree_wire::document::capture::{CaptureSettings, Exception};
use decree_wire::json_pointer::segments;
use http::HeaderMap;
use http::request::Parts;

use super::{json_field, rules};
use crate::server::header_names::{is_plain_json, single_value};

/// What the head of a request that matches a rule says about it.
#[derive(Debug)]
pub(super) enum Verdict<'a> {
    Ordered,
    Exempt,
    DependsOnBody(BodyCheck<'a>),
}

/// For each rule that no header satisfies, the exceptions of which the body must satisfy one.
#[derive(Debug)]
pub(super) struct BodyCheck<'a>(Vec<Vec<&'a Exception>>);

/// Checks the head of a request that matches one of `class_rules`.
pub(super) fn check<'a>(class_rules: &[Rule], settings: &'a CaptureSettings, parts: &Parts) -> Verdict<'a> {
    let Parts { method, uri, headers, .. } = parts;
    // The two parts of the configuration are not replaced at the same instant.
    let is_current = settings.rules.iter().map(|rule| &rule.rule).eq(class_rules);
    if !is_current || rules::overrides_method(uri, headers) {
        return Verdict::Ordered;
    }
    let mut undecided = Vec::new();
    for rule in &settings.rules {
        let matches = rules::matches(std::slice::from_ref(&rule.rule), method, uri, headers);
        if !matches || rule.except.iter().any(|exception| has_header(exception, headers)) {
            continue;
        }
        let may_apply = |exception: &&Exception| {
            // Some servers, such as GraphQL's, prefer a query parameter to the member of the same name.
            let member = exception.json.as_deref().and_then(|pointer| segments(pointer).next());
            member.is_some_and(|member| rules::query_values(uri, &member).next().is_none())
        };
        undecided.push(rule.except.iter().filter(may_apply).collect::<Vec<_>>());
    }
    if undecided.is_empty() {
        Verdict::Exempt
    } else if undecided.iter().any(Vec::is_empty) || !is_plain_json(headers) {
        Verdict::Ordered
    } else {
        Verdict::DependsOnBody(BodyCheck(undecided))
    }
}

impl BodyCheck<'_> {
    pub(super) fn is_exempt(&self, body: &[u8]) -> bool {
        let Some(document) = json_field::parse(body) else { return false };
        let applies = |exception: &&Exception| {
            let value =
                exception.json.as_deref().and_then(|pointer| json_field::string_at(document, pointer));
            value.is_some_and(|value| exception.values.contains(&value))
        };
        self.0.iter().all(|exceptions| exceptions.iter().any(applies))
    }
}

fn has_header(exception: &Exception, headers: &HeaderMap) -> bool {
    let value = exception.header.as_deref().and_then(|name| single_value(headers, name));
    value.is_some_and(|value| exception.values.iter().any(|listed| value == listed))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const JSON: (&str, &str) = ("content-type", "application/json");
    const LIST: &str = r#"{"method": "list"}"#;

    fn settings() -> CaptureSettings {
        let except =
            json!([{"json": "/method", "in": ["list", "ping"]}, {"header": "Rpc-Method", "in": ["list"]}]);
        serde_json::from_value(json!({"rules": [
            {"methods": ["POST", "DELETE"], "pathPrefix": "/rpc", "except": except},
            {"methods": ["POST"], "pathPrefix": "/rpc/admin"},
            {"methods": ["POST"], "pathPrefix": "/rpc/v2", "except": [{"json": "/method", "in": ["ping"]}]},
        ]}))
        .unwrap()
    }

    fn head(target: &str, headers: &[(&str, &str)]) -> Parts {
        let request = http::Request::post(target);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        request.body(()).unwrap().into_parts().0
    }

    fn is_exempt(target: &str, headers: &[(&str, &str)], body: &str) -> bool {
        let settings = settings();
        let rules: Vec<_> = settings.rules.iter().map(|rule| rule.rule.clone()).collect();
        match check(&rules, &settings, &head(target, headers)) {
            Verdict::Ordered => false,
            Verdict::Exempt => true,
            Verdict::DependsOnBody(check) => check.is_exempt(body.as_bytes()),
        }
    }

    #[test]
    fn a_header_exempts_a_request_only_if_the_application_receives_exactly_a_listed_value() {
        let listed = ("rpc-method", "list");
        assert!(is_exempt("/rpc", &[listed], "anything"));
        for headers in [
            &[("rpc-method", "add")][..],
            &[("rpc-method", "List")],
            &[("rpc-method", "list, add")],
            &[("rpc_method", "list")],
            &[listed, listed],
            &[listed, ("rpc_method", "add")],
            &[listed, ("connection", "rpc-method")],
        ] {
            assert!(!is_exempt("/rpc", headers, ""), "{headers:?}");
        }
    }

    #[test]
    fn a_field_exempts_a_request_only_if_its_body_is_plain_json() {
        for media in ["application/json", "Application/JSON; charset=\"UTF-8\"", "application/vnd.api+json"] {
            assert!(is_exempt("/rpc?pretty=1", &[("content-type", media)], LIST), "{media}");
        }
        assert!(!is_exempt("/rpc", &[JSON], r#"{"method": "add"}"#));
        for headers in [
            &[][..],
            &[JSON, JSON],
            &[("content-type", "application/x-www-form-urlencoded")],
            &[("content-type", "application/json; charset=utf-7")],
            &[("content-type", "application/json; charset=utf-8; charset=utf-16")],
            &[JSON, ("content-encoding", "br")],
        ] {
            assert!(!is_exempt("/rpc", headers, LIST), "{headers:?}");
        }
    }

    #[test]
    fn a_request_that_overrides_its_method_or_the_field_is_ordered() {
        assert!(!is_exempt("/rpc?method=add", &[JSON], LIST));
        assert!(!is_exempt("/rpc?_method=DELETE", &[JSON], LIST));
        assert!(!is_exempt("/rpc", &[("rpc-method", "list"), ("x-http-method-override", "DELETE")], ""));
    }

    #[test]
    fn every_matching_rule_must_exempt_the_request() {
        assert!(!is_exempt("/rpc/admin", &[JSON, ("rpc-method", "list")], LIST));
        assert!(!is_exempt("/rpc/x/../admin", &[JSON], LIST));
        assert!(!is_exempt("/rpc/v2", &[JSON], LIST));
        assert!(is_exempt("/rpc/v2", &[JSON], r#"{"method": "ping"}"#));
    }

    #[test]
    fn exceptions_that_belong_to_other_rules_exempt_nothing() {
        let rules = [Rule { methods: vec!["POST".into()], path_prefix: "/rpc".into() }];
        let parts = head("/rpc", &[("rpc-method", "list")]);
        for settings in [settings(), CaptureSettings::default()] {
            assert!(matches!(check(&rules, &settings, &parts), Verdict::Ordered));
        }
    }
}
