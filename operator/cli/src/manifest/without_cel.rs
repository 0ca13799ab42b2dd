//! The CEL rules that the flags of `decree dev` can break, for the quickstart's build, which has no interpreter.

use regex::Regex;
use serde_json::Value;

pub(super) fn check(_schema: &Value, object: &Value) -> Result<(), Vec<String>> {
    let spec = &object["spec"];
    for rule in items(&spec["agents"]).flat_map(|class| items(&class["replicate"]["rules"])) {
        require(
            &rule["pathPrefix"],
            r"^/[^?#|\[\\]*$",
            "a path prefix such as /v1/*/items, not a regular expression or a query",
        )?;
    }
    for upstream in items(&spec["upstreams"]) {
        require(
            &upstream["url"],
            "^https?://[^/@?# ]+(/[^?# ]*)?$",
            "an upstream URL such as http://HOST:PORT/PATH, without credentials or a query",
        )?;
    }
    Ok(())
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn require(value: &Value, pattern: &str, expected: &str) -> Result<(), Vec<String>> {
    let matches = |text| Regex::new(pattern).is_ok_and(|pattern| pattern.is_match(text));
    if value.as_str().is_none_or(matches) { Ok(()) } else { Err(vec![format!("expected {expected}")]) }
}

#[cfg(test)]
mod tests {
    use decree_crds::DecisionEngine;
    use serde_json::json;

    use crate::manifest::{cel, schema};

    #[test]
    fn prefixes_and_urls_are_judged_as_by_the_crd() {
        let schema = schema::of::<DecisionEngine>();
        let prefixes =
            ["/v1/*/a", "/a|/b", "/[ab]", r"/\d", "/a?b", "/a#b"].map(|prefix| (prefix, "http://a"));
        let urls = ["https://a:1/b", "a:1", "http://u:p@a", "http://a/?b"].map(|url| ("/", url));
        for (prefix, url) in prefixes.into_iter().chain(urls) {
            let rules = json!([{"methods": ["PUT"], "pathPrefix": prefix}]);
            let object = json!({"metadata": {"name": "dev"}, "spec": {
                "consensusGroup": {"name": "dev"},
                "agents": [{"class": "app", "app": {"port": 80}, "replicate": {"rules": rules}}],
                "upstreams": [{"name": "a", "url": url}],
            }});
            let expected = cel::check(&schema, &object);
            assert_eq!(
                super::check(&schema, &object).is_ok(),
                expected.is_ok(),
                "{prefix} {url}: {expected:?}"
            );
        }
    }
}
