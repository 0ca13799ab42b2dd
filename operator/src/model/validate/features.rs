//! Converts the optional features of a spec to their form in the sidecar configuration and the log's settings.

use decree_crds::engine::agents::Agent;
use decree_crds::engine::snapshots::SnapshotSource;
use decree_crds::engine::telemetry::Protocol;
use decree_crds::engine::{DecisionEngineSpec, conflict_free, quota, snapshots, telemetry, upstreams};
use decree_crds::{DecisionEngine, labels};
use decree_wire::document::features::{
    Breaker, ConflictFree, Counter, Events, Features, Otlp, OtlpProtocol, Quota, Ratio, Redis, Sentinel,
    Telemetry, Upstream,
};
use decree_wire::document::snapshots::{CompactRule, Snapshots, Source};
use decree_wire::settings::{Deliver, TotalsSettings};

use super::class;
use crate::model::conditions::ValidationErrors;
use crate::model::duration::milliseconds;
use crate::model::feature_files::{self, Server};
use crate::model::sidecar_config::options::egress;
use crate::model::{quantity, rules};

/// Converts the features. A negative or unparsable number becomes 0, which validation rejects.
pub(super) fn features(object: &DecisionEngine, errors: &mut ValidationErrors) -> Features {
    let spec = &object.spec;
    errors.require(spec.events.is_none() || spec.kafka.is_some(), "spec.events requires spec.kafka");
    let features = Features {
        conflict_free: spec.conflict_free.as_ref().map(conflict_free),
        upstreams: spec.upstreams.iter().map(upstream).collect(),
        telemetry: spec.telemetry.as_ref().map(telemetry),
        quota: spec.quota.as_ref().map(quota),
        snapshots: spec.snapshots.as_ref().map(|settings| snapshots(settings, object)),
        events: events(object),
    };
    for upstream in &spec.upstreams {
        if let Some(error) = egress(upstream).validation_error(&upstream.url) {
            errors.require(false, format!("spec.upstreams[{}].{error}", upstream.name));
        }
    }
    for error in features.validation_errors() {
        errors.require(false, format!("spec.{error}"));
    }
    features
}

/// The events topic, if the spec has one.
pub(crate) fn events(object: &DecisionEngine) -> Option<Events> {
    let [namespace, name] =
        [&object.metadata.namespace, &object.metadata.name].map(|part| part.as_deref().unwrap_or_default());
    let default = || labels::events_topic(namespace, name);
    Some(Events { topic: object.spec.events.as_ref()?.topic.clone().unwrap_or_else(default) })
}

/// The part of `spec.conflictFree` that every replica must apply from the same position.
pub(super) fn totals(spec: &DecisionEngineSpec, errors: &mut ValidationErrors) -> Option<TotalsSettings> {
    let deliver = spec.conflict_free.as_ref()?.deliver.as_ref();
    let deliver =
        deliver.map(|deliver| Deliver { method: deliver.method.clone(), path: deliver.path.clone() });
    errors.require(
        deliver.as_ref().is_none_or(Deliver::is_valid),
        "spec.conflictFree.deliver must have the method PUT, POST or PATCH and a valid path",
    );
    Some(TotalsSettings { deliver })
}

fn conflict_free(spec: &conflict_free::ConflictFree) -> ConflictFree {
    let conflict_free::Redis { url, secret, tls, sentinel } = &spec.redis;
    let sentinel = sentinel.as_ref().map(|sentinel| Sentinel {
        master_name: sentinel.master_name.clone(),
        addresses: sentinel.addresses.clone(),
        login: sentinel.secret.as_ref().map(|_| feature_files::SENTINEL_LOGIN.into()),
    });
    let counter = |spec: &conflict_free::Counter| Counter { name: spec.name.clone(), key: spec.key.clone() };
    ConflictFree {
        redis: Redis {
            url: url.clone(),
            login: secret.as_ref().map(|_| feature_files::REDIS_LOGIN.into()),
            tls: tls.as_ref().map(|tls| Server::Redis.tls_files(tls)),
            sentinel,
        },
        aggregate_every_ms: milliseconds(spec.aggregate_every),
        counters: spec.counters.iter().map(counter).collect(),
    }
}

fn upstream(spec: &upstreams::Upstream) -> Upstream {
    let upstreams::Breaker { consecutive_failures, max_requests, interval, timeout } = spec.breaker;
    let default = Breaker::default();
    Upstream {
        name: spec.name.clone(),
        url: spec.url.clone(),
        timeout_ms: milliseconds(spec.timeout),
        breaker: Breaker {
            consecutive_failures: consecutive_failures.map_or(default.consecutive_failures, count),
            max_requests: max_requests.map_or(default.max_requests, count),
            interval_ms: interval.map_or(default.interval_ms, milliseconds),
            timeout_ms: timeout.map_or(default.timeout_ms, milliseconds),
        },
        tls: spec.tls.as_ref().map(|tls| Server::Upstream(&spec.name).tls_files(tls)),
    }
}

fn telemetry(spec: &telemetry::Telemetry) -> Telemetry {
    let telemetry::Otlp { endpoint, protocol, headers, tls } = &spec.otlp;
    let otlp = Otlp {
        endpoint: endpoint.clone(),
        protocol: protocol.map(|protocol| match protocol {
            Protocol::Grpc => OtlpProtocol::Grpc,
            Protocol::Http => OtlpProtocol::Http,
        }),
        headers: headers.as_ref().map(|_| feature_files::OTLP_HEADERS.into()),
        tls: tls.as_ref().map(|tls| Server::Otlp.tls_files(tls)),
    };
    Telemetry { otlp, sample_ratio: spec.sample_ratio.map(Ratio) }
}

fn quota(spec: &quota::Quota) -> Quota {
    Quota {
        commands_per_second: spec.commands_per_second.map(|commands| count(commands).into()),
        bytes_per_second: spec.bytes_per_second.as_ref().map(|bytes| quantity::bytes(bytes).unwrap_or(0)),
    }
}

fn snapshots(spec: &snapshots::Snapshots, object: &DecisionEngine) -> Snapshots {
    let s3 = object.spec.bucket().map(|bucket| Server::Snapshots(bucket.provider).bucket(&bucket));
    let agents = &object.spec.agents;
    Snapshots {
        every_commands: u64::try_from(spec.every_commands).unwrap_or(0),
        every_ms: milliseconds(spec.every),
        keep: count(spec.keep),
        s3,
        sources: agents.iter().map(|agent| (agent.class.clone(), snapshot_source(agent))).collect(),
    }
}

fn snapshot_source(agent: &Agent) -> Source {
    match &agent.snapshot {
        Some(SnapshotSource { http: Some(http), .. }) => {
            Source::Http { save: http.save.clone(), load: http.load.clone() }
        }
        Some(SnapshotSource { volume: Some(_), .. }) => Source::Volume {},
        Some(_) | None => {
            // Rules without `compact` are listed too, because the first match wins.
            let rules = agent.replicate.iter().flat_map(|replicate| &replicate.rules);
            let rules: Vec<_> = rules
                .filter(|rule| rules::methods(rule).iter().any(|method| method == "PUT"))
                .map(|rule| class::literal_flag(rule, rule.compact))
                .map(|(path_prefix, compact)| CompactRule { path_prefix, compact })
                .collect();
            if rules.iter().any(|rule| rule.compact) { Source::Commands { rules } } else { Source::default() }
        }
    }
}

fn count(number: i32) -> u32 {
    u32::try_from(number).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::model::credentials::{self, Data, Secrets};

    fn spec(features: &str) -> DecisionEngineSpec {
        let base = "consensusGroup: {name: g}\nagents: [{class: a, app: {port: 80}, apply: {path: /}}]";
        serde_yaml::from_str(&format!("{base}\n{features}")).unwrap()
    }

    fn converted(features_yaml: &str) -> Result<Features, String> {
        let mut errors = ValidationErrors::default();
        let features = features(&DecisionEngine::new("e", spec(features_yaml)), &mut errors);
        errors.into_message().map_or(Ok(features), Err)
    }

    const WITH_SECRETS: &str = "
conflictFree:
  redis:
    url: rediss://sentinel:26379
    secret: {name: redis, passwordKey: redis-password}
    tls: {caSecret: {name: tls}, clientSecret: {name: tls}}
    sentinel: {masterName: main, secret: {name: sentinel}}
upstreams: [{name: ml, url: 'https://ml', tls: {caSecret: {name: tls}}}]
snapshots: {s3: {endpoint: 'https://s3', bucket: b, secret: {name: s3}, tls: {caSecret: {name: tls}}}}
telemetry: {otlp: {endpoint: 'https://otel', headers: {secret: {name: otel}}, tls: {clientSecret: {name: tls}}}}";

    #[test]
    fn defaults_and_units_are_applied() {
        let features = converted(
            "conflictFree: {redis: {url: 'redis://r'}}
upstreams: [{name: ml, url: 'http://ml', breaker: {timeout: 1m}}]
quota: {commandsPerSecond: 500, bytesPerSecond: 5Mi}",
        )
        .unwrap();
        assert_eq!(features.conflict_free.unwrap().aggregate_every_ms, 5000);
        let breaker =
            Breaker { consecutive_failures: 6, max_requests: 5, interval_ms: 60_000, timeout_ms: 60_000 };
        assert_eq!((features.upstreams[0].timeout_ms, features.upstreams[0].breaker), (30_000, breaker));
        assert_eq!(
            features.quota,
            Some(Quota { commands_per_second: Some(500), bytes_per_second: Some(5 << 20) })
        );
        assert_eq!(converted("").unwrap(), Features::default());
    }

    #[test]
    fn a_bad_quantity_is_refused() {
        for bytes in ["5MB", "5m", "-1", "0"] {
            let error = converted(&format!("quota: {{bytesPerSecond: {bytes}}}")).unwrap_err();
            assert!(error.starts_with("spec.quota.bytesPerSecond must be"), "{bytes}: {error}");
        }
    }

    #[test]
    fn every_referenced_file_is_built_from_its_secret() {
        let data = |pairs: &[(&str, &str)]| -> Option<Data> {
            Some(pairs.iter().map(|(key, value)| ((*key).to_owned(), value.as_bytes().to_vec())).collect())
        };
        let pem = "-----BEGIN X-----";
        let mut secrets = Secrets::from([
            ("redis".into(), data(&[("redis-password", "p\"w"), ("username", "app")])),
            ("sentinel".into(), data(&[("password", "s")])),
            ("tls".into(), data(&[("ca.crt", pem), ("tls.crt", pem), ("tls.key", pem)])),
            ("otel".into(), data(&[("x-api-key", "k")])),
            ("s3".into(), data(&[("AWS_ACCESS_KEY_ID", "id\n"), ("AWS_SECRET_ACCESS_KEY", "key\r\n")])),
        ]);
        let spec = spec(WITH_SECRETS);
        let resolved = |secrets: &Secrets| {
            let mut found = credentials::resolve(&spec, secrets);
            feature_files::resolve(&spec, secrets, &mut found);
            found
        };
        assert_eq!(feature_files::secret_names(&spec), secrets.keys().cloned().collect());
        let found = resolved(&secrets);
        let features = converted(WITH_SECRETS).unwrap();
        assert_eq!(found.files.keys().collect::<BTreeSet<_>>(), features.files().collect());
        assert_eq!(found.files[feature_files::REDIS_LOGIN], br#"{"username":"app","password":"p\"w"}"#);
        assert_eq!(found.files["s3-access-key.json"], br#"{"id":"id","secret":"key"}"#);

        secrets.insert("sentinel".into(), None);
        let problems = resolved(&secrets).problems;
        assert_eq!((problems.len(), problems[0].reason), (1, "SecretMissing"));
        assert!(problems[0].message.contains("spec.conflictFree.redis.sentinel.secret"), "{problems:?}");
    }

    #[test]
    fn every_class_has_a_snapshot_source() {
        let spec: DecisionEngineSpec = serde_yaml::from_str(
            "
consensusGroup: {name: g}
snapshots: {}
agents:
- {class: http, app: {port: 80}, apply: {path: /}, snapshot: {http: {save: /s, load: /l}}}
- {class: volume, app: {port: 80}, apply: {path: /}, snapshot: {volume: {name: data}}}
- {class: plain, app: {port: 80}, replicate: {rules: [{methods: [PUT], pathPrefix: /}]}}
- class: compact
  app: {port: 80}
  replicate:
    rules:
    - {methods: [PUT], pathPrefix: /v1/log}
    - {methods: [POST], pathPrefix: /v1/query}
    - {methods: [PATCH, PUT], pathPrefix: /v1/, compact: true}",
        )
        .unwrap();
        let rule = |prefix: &str, compact| CompactRule { path_prefix: prefix.into(), compact };
        let sources = [
            ("http".into(), Source::Http { save: "/s".into(), load: "/l".into() }),
            ("volume".into(), Source::Volume {}),
            ("plain".into(), Source::default()),
            ("compact".into(), Source::Commands { rules: vec![rule("/v1/log", false), rule("/v1/", true)] }),
        ];
        let snapshots = features(&DecisionEngine::new("e", spec), &mut ValidationErrors::default()).snapshots;
        assert_eq!(snapshots, Some(Snapshots { sources: sources.into(), ..Snapshots::default() }));
    }

    #[test]
    fn an_upstream_gets_its_proxy_setting_and_its_signing_key() {
        let yaml = "upstreams:
- {name: plain, url: 'https://a'}
- {name: llm, url: 'https://b', useProxy: true, sigv4: {service: bedrock, region: eu-west-1, secret: {name: aws}}}";
        let key = [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "key")];
        let key = Data::from(key.map(|(name, value)| (name.into(), value.into())));
        let spec = spec(yaml);
        let secrets = Secrets::from([("aws".into(), Some(key))]);
        let mut found = credentials::resolve(&spec, &secrets);
        feature_files::resolve(&spec, &secrets, &mut found);
        let rendered = crate::model::sidecar_config::options::render(&DecisionEngine::new("e", spec));
        assert!(rendered.upstream_egress.len() == 1 && rendered.upstream_egress["llm"].use_proxy);
        assert_eq!(found.files[rendered.files().next().unwrap()], br#"{"id":"id","secret":"key"}"#);

        converted(yaml).unwrap();
        assert!(converted(&yaml.replace("https", "http")).unwrap_err().contains("[llm].useProxy requires"));
        assert!(converted(&yaml.replace("eu-west-1", "eu/1")).unwrap_err().contains("[llm].sigv4 must"));
    }
}
