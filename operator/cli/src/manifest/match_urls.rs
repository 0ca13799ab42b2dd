//! Warns of a `matchUrl` that is valid, but probably not what its author meant. No I/O.

use decree_crds::DecisionEngine;
use decree_crds::engine::upstreams::Upstream;
use decree_wire::hook::route::Prefix;

pub(super) fn warnings(engine: &DecisionEngine) -> Vec<String> {
    let of_upstream = |upstream: &Upstream| {
        Some(format!("spec.upstreams[{}].matchUrl {}", upstream.name, warning(upstream)?))
    };
    engine.spec.upstreams.iter().filter_map(of_upstream).collect()
}

fn warning(upstream: &Upstream) -> Option<String> {
    let prefix: Prefix = upstream.match_url.as_ref()?.parse().ok()?;
    if let Some(pattern) = prefix.path().find(['*', '{']) {
        let plain = &prefix.path()[..prefix.path()[..pattern].rfind('/')?];
        return Some(format!(
            "is a plain prefix, so its * or {{...}} matches nothing. Write {}{plain} instead.",
            prefix.origin()
        ));
    }
    let url: Prefix = upstream.url.parse().ok()?;
    (url.path() != prefix.path()).then(|| {
        format!(
            "has another path than url, so a call to {prefix}/chat goes to {url}/chat. Unless you mean that, write \
             {prefix} in both fields."
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_or_another_path_gets_the_value_to_write() {
        for (url, match_url, expected) in [
            ("https://a/v1/", "https://a/v1", None),
            (
                "https://a/v1",
                "https://a",
                Some("goes to https://a/v1/chat. Unless you mean that, write https://a in both"),
            ),
            ("https://a/v1/*", "https://a/v1/*", Some("Write https://a/v1 instead")),
            ("https://a", "https://a/models/m-{model}/run", Some("Write https://a/models instead")),
        ] {
            let found = warning(&Upstream {
                url: url.into(),
                match_url: Some(match_url.into()),
                ..Upstream::default()
            });
            assert_eq!(found.is_some(), expected.is_some(), "{found:?}");
            assert!(
                found.iter().zip(expected).all(|(found, expected)| found.contains(expected)),
                "{found:?}"
            );
        }
    }
}
