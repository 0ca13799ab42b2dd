//! Converts a class's `concurrency` and the keys of its rules into settings for the log.

use decree_crds::engine::agents::{Agent, Replicate, RuleKey};
use decree_wire::key::{Concurrency, KeyRule, KeySource};

use crate::model::conditions::ValidationErrors;
use crate::model::rules::{methods, prefix};

/// The class's settings, if its commands may overlap.
pub(super) fn concurrency(agent: &Agent, errors: &mut ValidationErrors) -> Option<Concurrency> {
    let mut found = Vec::new();
    let (mode, limit, rules) = match &agent.replicate {
        Some(replicate) => ("replicate", replicate.concurrency, key_rules(replicate, &mut found)),
        None => ("apply", agent.apply.as_ref()?.concurrency, Vec::new()),
    };
    if limit.is_some() && agent.apply.as_ref().is_some_and(|apply| apply.batch.is_some()) {
        found.push("concurrency cannot be combined with apply.batch".into());
    }
    let concurrency = limit.map(|limit| {
        let mut concurrency = Concurrency::new(u32::try_from(limit).unwrap_or(0));
        concurrency.rules = rules;
        concurrency.any_script = true;
        concurrency
    });
    for error in found.into_iter().chain(concurrency.iter().flat_map(Concurrency::validation_errors)) {
        errors.require(false, format!("spec.agents[{}].{mode}.{error}", agent.class));
    }
    concurrency
}

/// Includes the rules without a key, because they take precedence over later ones.
fn key_rules(replicate: &Replicate, errors: &mut Vec<String>) -> Vec<KeyRule> {
    match (replicate.concurrency, replicate.rules.iter().any(|rule| rule.key.is_some())) {
        (None, true) => errors.push("concurrency is required if a rule has a key".into()),
        (Some(_), false) => errors.push("concurrency requires a key in at least one rule".into()),
        _ => {}
    }
    let mut rules = Vec::new();
    for (index, rule) in replicate.rules.iter().enumerate() {
        if rule.cancels && rule.key.is_none() {
            errors.push(format!("rules[{index}].cancels needs a key, which says whose commands to cancel"));
        }
        match rule.key.as_ref().map(|key| source(key, replicate)).transpose() {
            Ok(key) => rules.push(KeyRule::new(methods(rule), prefix(rule), key)),
            Err(error) => {
                errors.push(format!("rules[{index}].{error}"));
                break;
            }
        }
    }
    rules
}

fn source(key: &RuleKey, replicate: &Replicate) -> Result<KeySource, String> {
    match (key.segment, &key.header, &key.json) {
        (Some(number), None, None) => Ok(KeySource::Segment(u32::try_from(number).unwrap_or(0))),
        (None, Some(name), None) if is_dropped(name, replicate) => {
            Err(format!("key.header cannot be the credential {name:?} unless storeHeaders names it"))
        }
        (None, Some(name), None) => Ok(KeySource::Header(name.to_ascii_lowercase())),
        (None, None, Some(pointer)) => Ok(KeySource::Json(pointer.clone())),
        _ => Err("key must have exactly one of segment, header and json".into()),
    }
}

/// Whether the header is a credential that commands do not keep.
fn is_dropped(header: &str, replicate: &Replicate) -> bool {
    let configured = replicate.authorize.iter().flat_map(|authorize| &authorize.credential_headers);
    let mut credentials =
        configured.chain(&replicate.drop_headers).map(String::as_str).chain(["authorization", "cookie"]);
    credentials.any(|name| name.eq_ignore_ascii_case(header))
        && !replicate.store_headers.iter().any(|name| name.eq_ignore_ascii_case(header))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn convert(mode: &str) -> Result<Option<Concurrency>, String> {
        let agent = serde_yaml::from_str(&format!("{{class: a, app: {{port: 80}}, {mode}}}")).unwrap();
        let mut errors = ValidationErrors::default();
        let settings = concurrency(&agent, &mut errors);
        errors.into_message().map_or(Ok(settings), Err)
    }

    fn replicate(fields: &str, path: &str, key: &str) -> String {
        format!("replicate: {{{fields}, rules: [{{methods: [put], pathPrefix: '{path}', key: {key}}}]}}")
    }

    #[test]
    fn a_rule_that_cancels_needs_a_key() {
        let error = convert("replicate: {rules: [{methods: [POST], pathPrefix: /stop, cancels: true}]}");
        assert!(error.unwrap_err().contains("rules[0].cancels needs a key"));
    }

    #[test]
    fn the_settings_have_every_rule_in_order() {
        let settings = convert(
            "replicate: {concurrency: 8, storeHeaders: [cookie], rules: [
               {methods: [post], pathPrefix: /a/search},
               {methods: [post], pathPrefix: '/a/**', key: {segment: 2}},
               {methods: [post], pathPrefix: '/b/{id}/c', key: {header: Cookie}}]}",
        );
        let rule = |path: &str, key| KeyRule::new(vec!["POST".into()], path.into(), key);
        let expected = [
            rule("/a/search", None),
            rule("/a/", Some(KeySource::Segment(2))),
            rule("/b/{id}/c", Some(KeySource::Header("cookie".into()))),
        ];
        assert_eq!(settings.unwrap().unwrap().rules, expected);
        let mut without_rules = Concurrency::new(1024);
        without_rules.any_script = true;
        assert_eq!(convert("apply: {path: /, concurrency: 1024}"), Ok(Some(without_rules)));
        assert_eq!(convert("apply: {path: /, batch: {}}"), Ok(None));
        assert_eq!(convert(&replicate("reads: Local", "/", "null")), Ok(None));
    }

    #[test]
    fn settings_that_could_not_take_effect_are_rejected() {
        let key = |key| replicate("concurrency: 8", "/", key);
        for (mode, expected) in [
            ("apply: {path: /, concurrency: 0}".to_owned(), "apply.concurrency must be from 1 to 1024"),
            ("apply: {path: /, concurrency: 1025}".to_owned(), "apply.concurrency must be"),
            ("apply: {path: /, concurrency: 2, batch: {}}".to_owned(), "combined with apply.batch"),
            (replicate("reads: Local", "/", "{segment: 1}"), "replicate.concurrency is required"),
            (replicate("concurrency: 8", "/a/**/b", "{segment: 1}"), "rules[0].pathPrefix"),
            (replicate("concurrency: 8", "/v{n}/a", "{segment: 3}"), "rules[0].pathPrefix"),
            (key("null"), "requires a key"),
            (key("{}"), "rules[0].key must have exactly one"),
            (key("{segment: 1, json: /a}"), "exactly one"),
            (key("{segment: -1}"), "key.segment must be from 1"),
            (key("{json: id}"), "must be a JSON pointer"),
            (key("{header: 'a b'}"), "not a valid header name"),
            (key("{header: Decree-Time}"), "reserved"),
            (key("{header: Ce-Source}"), "separately"),
            (key("{header: Authorization}"), "unless storeHeaders"),
        ] {
            let error = convert(&mode).unwrap_err();
            assert!(error.starts_with("spec.agents[a].") && error.contains(expected), "{mode}: {error}");
        }
    }
}
