//! Finds the paths at which the engine's enrichments may reach one of its own classes.
//!
//! An enrichment sends a POST that only reads, so the class must not refuse it as a write without a rule.

use std::collections::BTreeSet;

use decree_crds::DecisionEngine;
use decree_crds::engine::agents::Agent;
use decree_crds::engine::enrich::Enrichment;
use http::Uri;

/// The paths for `callee`. Every upstream counts, because any host may be a Service in front of the class.
pub(super) fn of(engine: &DecisionEngine, callee: &Agent) -> Vec<String> {
    let spec = &engine.spec;
    if callee.replicate.is_none() {
        return Vec::new();
    }
    let path = |enrichment: &Enrichment| {
        let upstream =
            spec.upstreams.iter().find(|upstream| Some(&upstream.name) == enrichment.upstream.as_ref())?;
        let url: Uri = upstream.url.parse().ok()?;
        let below = enrichment.path.as_deref().unwrap_or_default().split('?').next().unwrap_or_default();
        Some(if below.is_empty() {
            url.path().to_owned()
        } else {
            format!("{}{below}", url.path().trim_end_matches('/'))
        })
    };
    spec.agents.iter().flat_map(enrichments).filter_map(path).collect::<BTreeSet<_>>().into_iter().collect()
}

fn enrichments(agent: &Agent) -> impl Iterator<Item = &Enrichment> {
    let of_rules =
        agent.replicate.iter().flat_map(|replicate| &replicate.rules).flat_map(|rule| &rule.enrich);
    of_rules.chain(agent.apply.iter().flat_map(|apply| &apply.enrich))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_that_of_the_upstream_and_the_enrichment_without_a_query() {
        let spec = "
            consensusGroup: {name: g}
            upstreams: [{name: a, url: 'http://model'}, {name: b, url: 'http://model/v1/'}]
            agents:
            - {class: model, app: {port: 1}, replicate: {}}
            - class: rules
              app: {port: 1}
              apply:
                path: /
                enrich: [{into: /a, upstream: a}, {into: /b, upstream: b, path: '/score?x=1'}, {into: /c, generate: UUID}]";
        let engine = DecisionEngine::new("e", serde_yaml::from_str(spec).unwrap());
        assert_eq!(of(&engine, &engine.spec.agents[0]), ["/", "/v1/score"]);
        assert!(of(&engine, &engine.spec.agents[1]).is_empty());
    }
}
