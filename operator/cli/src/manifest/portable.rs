//! The part of an engine's spec that an export carries, so that `decree dev` and `decree replay` need no manifest.

use decree_crds::DecisionEngine;
use serde_json::{Value, json};

/// The discard port, so that a local run reaches no real upstream.
const UNREACHABLE_URL: &str = "http://127.0.0.1:9";

/// Reduces the engine's spec to what a local run needs. The result has no backend, and names no Secret, host or Service.
///
/// Of the spec's additions, it has only the excluded paths. A local run has its own defaults for the others.
pub(crate) fn spec(engine: &DecisionEngine) -> Value {
    let spec = &engine.spec;
    let mut agents = spec.agents.clone();
    for agent in &mut agents {
        agent.app.deliver_headers = None;
        if let Some(rollout) = &mut agent.rollout {
            rollout.revision = None;
        }
        if let Some(replicate) = &mut agent.replicate {
            replicate.authorize = None;
            replicate.service = None;
        }
    }
    let mut portable = json!({"agents": agents});
    for (index, agent) in agents.iter().enumerate() {
        let excluded = engine.spec_additions().agent(&agent.class).snapshot.volume.exclude;
        if !excluded.is_empty() {
            portable["agents"][index]["snapshot"]["volume"]["exclude"] = json!(excluded);
        }
    }
    if let Some(version) = spec.version {
        portable["version"] = json!(version);
    }
    if !spec.upstreams.is_empty() {
        portable["upstreams"] = (spec.upstreams.iter())
            .map(|upstream| json!({"name": upstream.name, "url": UNREACHABLE_URL, "record": upstream.record}))
            .collect();
    }
    // Without them, a local run would remove the subscriptions from the log, and their unsent events too.
    if !spec.subscriptions.is_empty() {
        let mut subscriptions = spec.subscriptions.clone();
        for subscription in &mut subscriptions {
            subscription.to.signing_secret = None;
            subscription.paused = None;
        }
        portable["subscriptions"] = json!(subscriptions);
    }
    if spec.restrict_local_api {
        portable["restrictLocalApi"] = json!(true);
    }
    if spec.snapshots.is_some() {
        portable["snapshots"] = json!({});
    }
    portable
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_portable_spec_names_nothing_of_the_cluster() {
        let secret = json!({"name": "private"});
        let spec = json!({
            "version": 2,
            "kafka": {"bootstrapServers": ["private:9092"]},
            "snapshots": {"s3": {"bucket": "private", "secret": secret}},
            "import": {},
            "readOnly": true,
            "upstreams": [{"name": "risk", "url": "https://private", "record": true, "headers": {"secret": secret}}],
            "agents": [{
                "class": "opa",
                "snapshot": {"volume": {"name": "data", "exclude": ["/*.log"]}},
                "rollout": {"strategy": "Handover", "revision": "private"},
                "app": {"port": 8181, "deliverHeaders": {"secret": secret}},
                "replicate": {
                    "rules": [{"methods": ["PUT"], "pathPrefix": "/v1/"}],
                    "authorize": {"url": "http://private"},
                    "service": {"name": "private"},
                },
            }],
        });
        let mut reduced =
            super::spec(&serde_json::from_value(json!({"metadata": {}, "spec": spec})).unwrap());
        assert!(!reduced.to_string().contains("private"), "{reduced}");
        let agents = reduced.as_object_mut().unwrap().remove("agents").unwrap();
        assert_eq!(agents[0]["replicate"]["rules"][0]["pathPrefix"], "/v1/");
        assert_eq!(agents[0]["snapshot"]["volume"]["exclude"], json!(["/*.log"]));
        let upstream = json!({"name": "risk", "url": UNREACHABLE_URL, "record": true});
        assert_eq!(reduced, json!({"version": 2, "snapshots": {}, "upstreams": [upstream]}));
    }
}
