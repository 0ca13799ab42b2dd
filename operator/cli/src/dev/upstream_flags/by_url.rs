//! Finds or adds the upstream for `--record URL`.

use decree_wire::hook::route::Prefix;
use serde_json::{Value, json};

use crate::dev::options::Named;

/// The default of common model clients, which the sidecar must not cut short.
const TIMEOUT: &str = "10m";

/// Routes the calls under `prefix` to an upstream, and returns its name. `flags` are the values of `--upstream`.
pub(super) fn record(upstreams: &mut Vec<Value>, flags: &[Named<String>], prefix: &Prefix) -> String {
    let url = prefix.to_string();
    let name = existing_name(upstreams, flags, prefix).unwrap_or_else(|| new_name(upstreams, prefix));
    let index = upstreams.iter().position(|upstream| upstream["name"] == name).unwrap_or(upstreams.len());
    if index == upstreams.len() {
        upstreams.push(json!({"name": name}));
    }
    let upstream = &mut upstreams[index];
    if upstream["matchUrl"].is_null() {
        upstream["url"] = json!(url);
    }
    upstream["matchUrl"] = json!(url);
    upstream["record"] = json!(true);
    let proxy = url.starts_with("https://").then_some(("useProxy", json!(true)));
    for (field, default) in [("stream", json!(true)), ("timeout", json!(TIMEOUT))].into_iter().chain(proxy) {
        if upstream[field].is_null() {
            upstream[field] = default;
        }
    }
    name
}

/// The upstream that matches `prefix`, or else one that matches nothing yet and has that URL.
fn existing_name(upstreams: &[Value], flags: &[Named<String>], prefix: &Prefix) -> Option<String> {
    let is_prefix = |url: &str| url.parse::<Prefix>().is_ok_and(|url| url == *prefix);
    let named_by = |field: &'static str| {
        let found = upstreams.iter().filter(move |upstream| upstream[field].as_str().is_some_and(is_prefix));
        found.filter_map(|upstream| upstream["name"].as_str())
    };
    let flagged = flags.iter().filter(|flag| is_prefix(&flag.value)).map(|flag| flag.name.as_str());
    let is_routed = |name: &str| {
        upstreams.iter().any(|upstream| upstream["name"] == name && !upstream["matchUrl"].is_null())
    };
    let unrouted = flagged.chain(named_by("url")).filter(|name| !is_routed(name));
    named_by("matchUrl").chain(unrouted).next().map(str::to_owned)
}

/// The host and port as a DNS label, with a number if that is taken.
fn new_name(upstreams: &[Value], prefix: &Prefix) -> String {
    let stem = prefix.label();
    let mut name = stem.clone();
    let mut number = 1;
    while upstreams.iter().any(|upstream| upstream["name"] == name) {
        number += 1;
        name = format!("{stem}-{number}");
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_prefix_gets_one_upstream_that_is_named_after_its_host() {
        let mut upstreams = Vec::new();
        let long = format!("https://{}.example", "a".repeat(58));
        for (url, expected) in [
            ("https://api.openai.com/v1", "api-openai-com"),
            ("https://API.openai.com/v1/", "api-openai-com"),
            ("https://api.openai.com/v2", "api-openai-com-2"),
            ("http://[::1]:8000", "1-8000"),
            (long.as_str(), "a".repeat(58).as_str()),
        ] {
            assert_eq!(record(&mut upstreams, &[], &url.parse().unwrap()), expected);
        }
        assert_eq!(upstreams.len(), 4);
        assert!(upstreams[2]["useProxy"].is_null());
    }

    #[test]
    fn an_upstream_with_that_url_keeps_its_name_and_its_settings() {
        let mut upstreams =
            vec![json!({"name": "llm", "url": "http://a/v1/", "timeout": "5s", "stream": false})];
        let flags = ["tool=http://b".parse().unwrap()];
        assert_eq!(record(&mut upstreams, &flags, &"http://a/v1".parse().unwrap()), "llm");
        assert_eq!(record(&mut upstreams, &flags, &"http://b".parse().unwrap()), "tool");
        let expected = json!({
            "name": "llm", "url": "http://a/v1", "matchUrl": "http://a/v1", "record": true, "timeout": "5s", "stream": false,
        });
        assert_eq!(upstreams[0], expected);
    }
}
