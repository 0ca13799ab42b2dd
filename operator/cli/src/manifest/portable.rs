//! The part of an engine's spec that an export carries, so that `decree dev` and `decree replay` need no manifest.

use decree_crds::DecisionEngine;
use decree_crds::engine::upstreams::Upstream;
use serde_json::{Value, json};

/// The fields that a run takes from an export as they are. Others could make a file choose the sidecar's environment or
/// bucket.
pub(crate) const TRUSTED_FIELDS: [&str; 5] =
    ["version", "agents", "upstreams", "subscriptions", "restrictLocalApi"];

/// The discard port, so that a local run reaches no real upstream.
pub(crate) const UNREACHABLE_URL: &str = "http://127.0.0.1:9";

/// Reduces the engine's spec to what a local run needs. The result has no backend, and names no Secret or Service.
/// Its only hosts are those that the application itself names, in `matchUrl` and `allowDirect`.
///
/// A new field must be exported here, or listed as omitted in the tests below.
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
    if let Some(version) = spec.version {
        portable["version"] = json!(version);
    }
    if !spec.upstreams.is_empty() {
        let reduce = |upstream: &Upstream| {
            let mut reduced =
                json!({"name": upstream.name, "url": UNREACHABLE_URL, "record": upstream.record});
            if let Some(prefix) = &upstream.match_url {
                reduced["matchUrl"] = json!(prefix);
            }
            if upstream.stream {
                reduced["stream"] = json!(true);
            }
            reduced
        };
        portable["upstreams"] = spec.upstreams.iter().map(reduce).collect();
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
    if let Some(is_restricted) = spec.restrict_local_api {
        portable["restrictLocalApi"] = json!(is_restricted);
    }
    if spec.snapshots.is_some() {
        portable["snapshots"] = json!({});
    }
    portable
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::manifest::schema;

    /// The fields that an export leaves out or replaces, with all fields below them.
    const OMITTED: &[&str] = &[
        // A local run has its own Raft group, and no broker, Redis or collector.
        "consensusGroup",
        "kafka",
        "pulsar",
        "events",
        "conflictFree",
        "telemetry",
        // They name Secrets, hosts or objects of the cluster.
        "sidecar",
        "agents.app.deliverHeaders",
        "agents.replicate.authorize",
        "agents.replicate.service",
        "agents.rollout.revision",
        "subscriptions.to.signingSecret",
        "upstreams.url",
        "upstreams.headers",
        "upstreams.sigv4",
        "upstreams.tls",
        "upstreams.useProxy",
        // A backtest stores nothing.
        "storePrompts",
        // They are tuned for the cluster's load, storage and upstreams.
        "failureDetection",
        "overload",
        "quota",
        "snapshots",
        "upstreams.breaker",
        "upstreams.timeout",
        // They are the state of the exported engine, which may be read-only for the export.
        "import",
        "readOnly",
        "subscriptions.paused",
        // A local run would add commands that nobody has sent.
        "schedules",
    ];

    /// A value that sets every field of `schema`.
    fn example(schema: &Value) -> Value {
        if let Some(allowed) = schema["enum"].as_array() {
            return allowed.iter().rfind(|value| !value.is_null()).unwrap().clone();
        }
        match schema["type"].as_str() {
            Some("object") => match schema["properties"].as_object() {
                Some(fields) => fields.iter().map(|(name, field)| (name.clone(), example(field))).collect(),
                None if schema["additionalProperties"].is_object() => {
                    json!({"key": example(&schema["additionalProperties"])})
                }
                None => json!({}),
            },
            Some("array") => json!([example(&schema["items"])]),
            Some("boolean") => json!(true),
            Some("integer" | "number") => json!(7),
            // Some strings must be durations.
            _ => json!("7s"),
        }
    }

    /// Collects the scalars by their paths, without the indexes of lists.
    fn flatten(value: &Value, path: &str, scalars: &mut BTreeMap<String, Value>) {
        match value {
            Value::Object(fields) => {
                for (name, field) in fields {
                    flatten(field, format!("{path}.{name}").trim_start_matches('.'), scalars);
                }
            }
            Value::Array(items) => items.iter().for_each(|item| flatten(item, path, scalars)),
            scalar => _ = scalars.insert(path.to_owned(), scalar.clone()),
        }
    }

    #[test]
    fn every_field_of_the_crd_is_exported_or_deliberately_omitted() {
        let whole = example(&schema::of::<DecisionEngine>()["properties"]["spec"]);
        let reduced = spec(&serde_json::from_value(json!({"metadata": {}, "spec": whole})).unwrap());
        let [declared, exported] = [&whole, &reduced].map(|spec| {
            let mut scalars = BTreeMap::new();
            flatten(spec, "", &mut scalars);
            scalars
        });
        let covers = |omitted: &str, path: &str| format!("{path}.").starts_with(&format!("{omitted}."));
        let is_omitted = |path: &str| OMITTED.iter().any(|omitted| covers(omitted, path));
        let is_exported = |path: &str| exported.get(path) == declared.get(path);
        let wrong: Vec<_> = declared.keys().filter(|path| is_exported(path) == is_omitted(path)).collect();
        assert!(wrong.is_empty(), "export each of these, or list it in OMITTED, but not both: {wrong:?}");
        for omitted in OMITTED {
            assert!(declared.keys().any(|path| covers(omitted, path)), "the CRD has no field {omitted}");
        }
        for field in reduced.as_object().unwrap().keys() {
            assert!(field == "snapshots" || TRUSTED_FIELDS.contains(&field.as_str()), "no run uses {field}");
        }
    }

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
                "app": {"port": 8181, "volumeCheck": {}, "deliverHeaders": {"secret": secret}},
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
        assert_eq!(agents[0]["app"]["volumeCheck"], json!({}));
        let upstream = json!({"name": "risk", "url": UNREACHABLE_URL, "record": true});
        assert_eq!(reduced, json!({"version": 2, "snapshots": {}, "upstreams": [upstream]}));
    }
}
