//! Converts the raw spec into a validated engine, or reports all of its errors at once. No I/O.

use std::collections::BTreeSet;
use std::time::Duration;

use decree_crds::engine::DecisionEngineSpec;
use decree_crds::engine::kafka::{self, DeletionPolicy};
use decree_crds::{DecisionEngine, labels};
use decree_wire::document::Mechanism;
use decree_wire::document::proxy::DEFAULT_MAX_BODY;
use decree_wire::position::EngineName;
use decree_wire::record::MAX_VALUE;
use decree_wire::settings::EngineSettings;

use crate::model::conditions::{Problem, ValidationErrors};
use crate::model::spec::{Backend, Class, Engine, Kafka};
use crate::model::{credentials, pulsar, quantity};

mod calls;
mod class;
pub(crate) mod features;
mod import;
mod keys;
mod own_calls;
pub(crate) mod pod;
mod schedules;
mod snapshots;
mod subscriptions;

pub use calls::may_route;
pub use own_calls::{leads_to, own_call_warnings};
pub use schedules::schedule_warnings;
pub use subscriptions::{enrichment_warnings, subscription_warning};

/// Kafka's maximum topic name length.
const MAX_TOPIC_NAME_LENGTH: usize = 249;
/// The producers' batch size, and therefore the minimum for `max.message.bytes`.
const MIN_BATCH: usize = 1 << 20;
/// Bytes that a record needs besides its payload, for its headers and those that the decisions topic adds.
const RECORD_OVERHEAD: usize = 64 << 10;

/// Validates the spec. The CRD's rules catch most errors earlier, but the operator cannot rely on them
/// because the installed CRD may be older or newer.
///
/// # Errors
/// Returns one `InvalidSpec` problem that lists every error.
pub fn validate(object: &DecisionEngine) -> Result<Engine, Problem> {
    let mut errors = ValidationErrors::default();
    let namespace = object.metadata.namespace.clone().unwrap_or_default();
    let name = object.metadata.name.clone().unwrap_or_default();
    let spec = &object.spec;
    let generation = digest_generation(object).unwrap_or_default();
    let mut classes: Vec<Class> =
        spec.agents.iter().filter_map(|agent| class::class(agent, generation, &mut errors)).collect();
    calls::add(object, &mut classes, &mut errors);
    for class in &mut classes {
        if let Some(agent) = spec.agents.iter().find(|agent| agent.class == class.name) {
            class.settings.extensions.snapshot_exclude = snapshots::excluded_paths(agent, &mut errors);
        }
    }
    class::check_enrichments(spec, &mut errors);
    errors.require(
        spec.restricts_local_api() || spec.agents.iter().all(|agent| agent.local_api.is_none()),
        "spec.agents[].localApi has no effect with spec.restrictLocalApi: false, which opens every route",
    );
    errors.require(!spec.agents.is_empty(), "spec.agents must have at least one class");
    unique(classes.iter().map(|class| &class.name), "spec.agents[].class", &mut errors);
    let services = classes.iter().filter_map(|class| class.service.as_ref()).map(|service| &service.name);
    unique(services, "spec.agents[].replicate.service.name", &mut errors);
    unique(spec.schedules.iter().map(|schedule| &schedule.name), "spec.schedules[].name", &mut errors);
    unique(
        spec.subscriptions.iter().map(|subscription| &subscription.name),
        "spec.subscriptions[].name",
        &mut errors,
    );
    subscriptions::add(spec, &mut classes, &mut errors);
    let shared = EngineSettings {
        schedules: schedules::schedules(spec, &mut errors),
        read_only: spec.read_only,
        imports: spec.import.is_some(),
        ..EngineSettings::default()
    };
    shared.encode(classes.iter_mut().map(|class| &mut class.settings));
    let heartbeat = Duration::from(spec.failure_detection.heartbeat);
    errors.require(
        !spec.failure_detection.heartbeat.is_negative() && heartbeat >= Duration::from_millis(100),
        "spec.failureDetection.heartbeat must be at least 100ms",
    );
    let (order, mirrors) = backend(object, &namespace, &name, &mut errors);
    errors.require(spec.version.is_none_or(|version| version >= 1), "spec.version must be at least 1");
    let engine = Engine {
        order,
        mirrors,
        version: spec.version.and_then(|version| u32::try_from(version).ok()),
        name: EngineName { namespace, name },
        uid: object.metadata.uid.clone().unwrap_or_default(),
        classes,
        heartbeat,
        suspect_after: u32::try_from(spec.failure_detection.suspect_after).unwrap_or(3).max(2),
        max_unavailable: usize::try_from(spec.failure_detection.restart.max_unavailable).unwrap_or(1).max(1),
        features: features::features(object, &mut errors),
        totals: features::totals(spec, &mut errors),
        trim_log: snapshots::trims_log(spec),
        max_lag: snapshots::max_lag(spec, &mut errors),
    };
    for error in super::removed_spellings::errors(object) {
        errors.require(false, error);
    }
    super::aws_iam::check(object, &mut errors);
    snapshots::check(object, &mut errors);
    import::check(spec, &mut errors);
    pod::check(spec, &mut errors);
    explain_units(spec, &mut errors);
    errors.into_message().map_or(Ok(engine), |errors| Err(Problem::needs_action("InvalidSpec", errors)))
}

/// A size with an unknown unit counts as 0. Replaces the resulting error about its range with one about the unit.
fn explain_units(spec: &DecisionEngineSpec, errors: &mut ValidationErrors) {
    let rate = spec.quota.as_ref().and_then(|quota| quota.bytes_per_second.as_ref());
    let mut sizes = vec![("spec.quota.bytesPerSecond".to_owned(), rate)];
    for agent in &spec.agents {
        let body = agent.replicate.as_ref().and_then(|replicate| replicate.max_body_size.as_ref());
        let batch = agent.apply.as_ref().and_then(|apply| apply.batch.as_ref()?.max_bytes.as_ref());
        sizes.push((format!("spec.agents[{}].replicate.maxBodySize", agent.class), body));
        sizes.push((format!("spec.agents[{}].apply.batch.maxBytes", agent.class), batch));
    }
    for (field, size) in sizes {
        if let Some(size) = size.filter(|size| quantity::bytes(size).is_none()) {
            errors.replace(&field, quantity::error(&field, size));
        }
    }
}

/// The value of the annotation [`labels::RESET_DIGESTS`]: 0 if it is absent, and `None` if it is not a number.
pub(crate) fn digest_generation(object: &DecisionEngine) -> Option<u64> {
    let value = object.metadata.annotations.as_ref().and_then(|all| all.get(labels::RESET_DIGESTS));
    value.map_or(Some(0), |value| value.trim().parse().ok())
}

/// The largest `replicate.maxBodySize` of any class in bytes, if it exceeds the default.
pub(crate) fn raised_body_limit(spec: &DecisionEngineSpec) -> Option<usize> {
    let limits = spec.agents.iter().filter_map(|agent| class::max_body(agent.replicate.as_ref()?));
    limits.max().filter(|limit| *limit > DEFAULT_MAX_BODY).map(|limit| limit.min(MAX_VALUE))
}

/// Returns the backend and, for a group, its Kafka settings. If the spec has no backend, this records an
/// error and returns a placeholder that is never used.
fn backend(
    object: &DecisionEngine,
    namespace: &str,
    name: &str,
    errors: &mut ValidationErrors,
) -> (Backend, Option<Box<Kafka>>) {
    let spec = super::aws_iam::spec(object);
    let kafka = spec.kafka.as_ref();
    let group = object.spec.consensus_group.as_ref();
    let max_record = raised_body_limit(&object.spec).map(|limit| limit + RECORD_OVERHEAD);
    if let Some(spec) = &object.spec.pulsar {
        let validated = pulsar::validate(object, spec, raised_body_limit(&object.spec), errors);
        return (Backend::Pulsar(Box::new(validated)), None);
    }
    let Some(group) = group else {
        errors.require(
            kafka.is_some(),
            "a backend is required: set spec.consensusGroup.name or spec.kafka.bootstrapServers, or spec.pulsar",
        );
        let kafka =
            kafka.map(|spec| Backend::Kafka(Box::new(topics(spec, namespace, name, max_record, errors))));
        return (kafka.unwrap_or(Backend::Group(String::new())), None);
    };
    errors.require(!group.name.is_empty(), "spec.consensusGroup.name must not be empty");
    let mirrors = kafka.map(|spec| {
        let log = &spec.topic;
        errors.require(
            log.name.is_none() && !log.adopt && log.config.is_empty(),
            "spec.kafka.topic must not be set with spec.consensusGroup: remove it, and name the group's \
             topics in spec.ingest and spec.publish of the ConsensusGroup",
        );
        Box::new(topics(spec, namespace, name, max_record, errors))
    });
    (Backend::Group(group.name.clone()), mirrors)
}

fn topics(
    kafka: &kafka::Kafka,
    namespace: &str,
    name: &str,
    max_record: Option<usize>,
    errors: &mut ValidationErrors,
) -> Kafka {
    let replication = kafka.replication_factor;
    errors.require(!kafka.bootstrap_servers.is_empty(), "spec.kafka.bootstrapServers must not be empty");
    errors.require(replication >= 1, "spec.kafka.replicationFactor must be at least 1");
    let topic = kafka.topic.name.clone().unwrap_or_else(|| labels::default_topic(namespace, name));
    let heartbeats = labels::heartbeats_topic(&topic);
    errors.require(
        heartbeats.len() <= MAX_TOPIC_NAME_LENGTH && !topic.chars().all(|c| c == '.'),
        "spec.kafka.topic.name must be a valid Kafka topic name of at most 249 characters, including the \
         .heartbeats suffix",
    );
    errors.require(
        !topic.ends_with(&labels::heartbeats_topic("")),
        "spec.kafka.topic.name must not end in .heartbeats, which is reserved for heartbeats topics",
    );
    let in_sync = kafka.topic.config.get("min.insync.replicas").map(|value| value.parse::<i32>());
    errors.require(
        in_sync.is_none_or(|value| value.is_ok_and(|value| (1..=replication).contains(&value))),
        "spec.kafka.topic.config[min.insync.replicas] must be between 1 and replicationFactor",
    );
    let configured = kafka.topic.config.get("max.message.bytes").map(|value| value.parse::<usize>());
    let min_bytes = max_record.unwrap_or(MIN_BATCH);
    let max_bytes = MAX_VALUE.max(min_bytes);
    let advice = if max_record.is_some() { " to fit replicate.maxBodySize, or be removed" } else { "" };
    errors.require(
        configured.is_none_or(|value| value.is_ok_and(|value| (min_bytes..=max_bytes).contains(&value))),
        format!(
            "spec.kafka.topic.config[max.message.bytes] must be between {min_bytes} and {max_bytes}{advice}"
        ),
    );
    let servers = kafka.bootstrap_servers.clone();
    let config = kafka.topic.config.clone();
    let (access, admin) = credentials::accesses(kafka);
    for (access, field) in [(Some(&access), "spec.kafka"), (admin.as_ref(), "spec.kafka.admin")] {
        let is_cleartext = access
            .is_some_and(|access| access.tls.is_none() && matches!(access.sasl, Some((Mechanism::Plain, _))));
        errors.require(
            !is_cleartext,
            format!("{field}.sasl.mechanism PLAIN sends the password in clear text: set {field}.tls too"),
        );
        let oauth = access.and_then(|access| access.oauth.as_ref());
        errors.require(
            oauth
                .iter()
                .flat_map(|oauth| &oauth.extensions)
                .all(|(name, value)| is_sasl_extension(name, value)),
            format!(
                "{field}.sasl.oauth.extensions must have names of letters, other than auth, and values of \
                 printable ASCII"
            ),
        );
    }
    let adopt = kafka.topic.adopt;
    let delete = kafka.deletion_policy == DeletionPolicy::Delete;
    errors.require(
        !(adopt && delete),
        "spec.kafka.deletionPolicy must be Retain with topic.adopt, because Decree never deletes a topic \
         that it did not create",
    );
    Kafka { servers, access, admin, replication, topic, heartbeats, config, adopt, delete, max_record }
}

fn is_sasl_extension(name: &str, value: &str) -> bool {
    !["", "auth"].contains(&name)
        && name.bytes().all(|byte| byte.is_ascii_alphabetic())
        && value.bytes().all(|byte| matches!(byte, b' '..=b'~'))
}

fn unique<'a>(names: impl Iterator<Item = &'a String>, field: &str, errors: &mut ValidationErrors) {
    let mut seen = BTreeSet::new();
    for name in names {
        errors.require(seen.insert(name), format!("{field} must be unique, but {name} is repeated"));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::model::{feature_files, sidecar_config::options};

    fn object(spec: &str) -> DecisionEngine {
        let spec: serde_json::Value = serde_yaml::from_str(spec).unwrap();
        let mut object = DecisionEngine::new("policy", serde_json::from_value(spec).unwrap());
        object.metadata.namespace = Some("shop".into());
        object.metadata.uid = Some("engine-uid".into());
        object
    }

    #[test]
    fn a_minimal_spec_validates_to_the_example_engine() {
        let object = object(
            "
kafka: {bootstrapServers: [kafka-0.kafka:9092]}
agents:
- class: opa
  app: {port: 8181}
  replicate: {rules: [{methods: [PUT], pathPrefix: /v1/}], service: {name: policy}}
",
        );
        assert_eq!(validate(&object).unwrap(), crate::model::spec::example());
    }

    #[test]
    fn a_spec_needs_a_backend_and_a_group_takes_precedence_over_kafka() {
        let agents = "agents: [{class: a, app: {port: 80}, apply: {path: /}}]";
        let valid = |backend: &str| validate(&object(&format!("{backend}\n{agents}")));
        let alone = valid("consensusGroup: {name: policy}").unwrap();
        assert_eq!((alone.order, alone.mirrors), (Backend::Group("policy".into()), None));
        let both = "consensusGroup: {name: policy}\nkafka: {bootstrapServers: ['a:1']";
        let mirrored = valid(&format!("{both}}}")).unwrap();
        assert_eq!(mirrored.order, Backend::Group("policy".into()));
        assert_eq!(mirrored.kafka().unwrap().servers, ["a:1"]);
        let log = valid(&format!("{both}, topic: {{name: t}}}}")).unwrap_err();
        assert!(log.message.contains("spec.kafka.topic must not be set"), "{}", log.message);
        assert!(valid("").unwrap_err().message.contains("a backend is required"));
    }

    const SUBSCRIBED: &str = "
consensusGroup: {name: g}
upstreams: [{name: bank, url: 'https://bank.example'}]
agents:
- {class: a, app: {port: 80}, replicate: {rules: [{methods: [POST], pathPrefix: /}]}}
- {class: b, app: {port: 80}, apply: {path: /}}
subscriptions:
- name: pay
  from: {class: a, methods: [post], pathPrefix: /pay/*/now, statuses: [2xx, 404, '409']}
  to: {upstream: bank, path: /hook, signingSecret: {name: keys, key: pay}}
- {name: learn, from: {class: a}, to: {class: b}}
- {name: teach, from: {class: b, types: [learned]}, to: {class: a, path: /model}}
";

    #[test]
    fn subscriptions_become_settings_webhooks_and_files() {
        let object = object(SUBSCRIBED);
        let settings = validate(&object).unwrap().settings("c");
        let stored = |class: &str| json!(settings.classes[class].extensions.subscriptions);
        let pay = json!({
            "methods": ["POST"], "pathPrefix": "/pay/*/now", "statuses": [[200, 299], [404, 404], [409, 409]],
            "maxBacklog": 1_000_000, "anySpelling": true,
        });
        assert_eq!(stored("a"), json!({"pay": pay, "learn": {"class": "b"}}));
        assert_eq!(stored("b"), json!({"teach": {"types": ["learned"], "class": "a", "path": "/model"}}));

        let file = "subscription-pay-signing-secret";
        let webhooks = options::render(&object).webhooks;
        assert_eq!(
            json!(webhooks),
            json!({"pay": {"upstream": "bank", "path": "/hook", "signingSecret": file}})
        );
        let resolve = |text: &str| {
            let data = credentials::Data::from([("pay".into(), text.into())]);
            let secrets = credentials::Secrets::from([("keys".into(), Some(data))]);
            let mut resolved = credentials::resolve(&object.spec, &secrets);
            feature_files::resolve(&object.spec, &secrets, &mut resolved);
            resolved
        };
        assert_eq!(resolve("whsec_a2V5cw==\n").files[file], b"whsec_a2V5cw==");
        for invalid in ["whsec_", "whsk_a2V5", "my password"] {
            assert_eq!(resolve(invalid).problems[0].reason, "SecretInvalid", "{invalid}");
        }
    }

    #[test]
    fn each_mistake_in_subscriptions_names_its_field() {
        for (right, wrong, expected) in [
            ("name: teach", "name: pay", "but pay is repeated"),
            ("{class: a}", "{class: c}", "[learn].from.class c is not in spec.agents, which has a, b"),
            ("{class: b}", "{class: c}", "[learn].to.class c is not"),
            ("{class: b}", "{}", "[learn].to must have exactly one"),
            ("{class: b}", "{class: b, upstream: bank}", "[learn].to must have exactly one"),
            ("{class: b}", "{class: b, path: /x}", "[learn].to.path must be removed"),
            ("{class: b}", "{class: b}, paused: true", "[learn].paused applies only"),
            ("{class: b}", "{class: b}, maxBacklog: 1", "[learn].maxBacklog applies only"),
            ("{class: b}", "{upstream: bank}, maxBacklog: 0", "[learn].maxBacklog must be"),
            (", path: /model", "", "[teach].to.path is required"),
            ("upstream: bank", "upstream: bnak", "[pay].to.upstream bnak is not"),
            ("upstream: bank", "class: a", "[pay].to.signingSecret applies only"),
            ("/hook", "'/a b'", "[pay].to.path must be"),
            ("[post]", "[a b]", "[pay].from.methods"),
            ("/pay/*", "pay", "[pay].from.pathPrefix must"),
            ("/pay/*", "/pay/**", "[pay].from.pathPrefix may only"),
            ("2xx", "20x", "[pay].from.statuses"),
            ("2xx", "600", "[pay].from.statuses"),
            ("learned", "com.*", "[teach].from.types must"),
            ("learned", "dev.decree.schedule", "[teach].from.types selects"),
        ] {
            let message = validate(&object(&SUBSCRIBED.replace(right, wrong))).unwrap_err().message;
            assert!(message.contains(expected), "{expected} in {message}");
        }
    }

    #[test]
    fn a_subscription_gets_a_warning_only_if_its_events_reach_an_enrichment() {
        let rule = "{methods: [POST], pathPrefix: /}";
        for (old, new, expected) in [
            (rule, rule, None),
            (rule, "{methods: [post], pathPrefix: /, ENRICH}", Some("[teach]")),
            (rule, "{methods: [POST], pathPrefix: /*, ENRICH}", Some("[teach]")),
            (rule, "{methods: [PUT], pathPrefix: /, ENRICH}", None),
            (rule, "{methods: [POST], pathPrefix: /pay, ENRICH}", None),
            (rule, "{methods: [POST], pathPrefix: /model}, {methods: [POST], pathPrefix: /, ENRICH}", None),
            ("{path: /}", "{path: /, ENRICH}", Some("[learn]")),
        ] {
            let new = new.replace("ENRICH", "enrich: [{into: /risk, upstream: bank}]");
            let text = enrichment_warnings(&object(&SUBSCRIBED.replace(old, &new)).spec).concat();
            let is_named = |name: &str| text.contains(name) && text.contains("/risk");
            assert!(expected.map_or(text.is_empty(), is_named), "{new}: {text}");
        }
    }

    #[test]
    fn only_subscriptions_in_an_unfiltered_cycle_get_a_warning() {
        let warning =
            |old: &str, new: &str| subscription_warning(&object(&SUBSCRIBED.replace(old, new)).spec);
        assert_eq!(subscription_warning(&object(SUBSCRIBED).spec), None);
        assert!(warning("learned", "").unwrap().contains("(learn, teach)"));
        assert!(warning("{class: b}", "{class: a}").unwrap().contains("(learn)"));
    }

    #[test]
    fn schedules_are_validated_and_enter_the_settings() {
        let with = |schedules: &str| {
            let agents = "[{class: b, app: {port: 80}, apply: {path: /}}, {class: a, app: {port: 80}, apply: {path: /}}]";
            validate(&object(&format!(
                "{{consensusGroup: {{name: g}}, agents: {agents}, schedules: [{schedules}]}}"
            )))
        };
        let expire = "{name: expire, cron: '@daily', request: {method: post, path: /expire, bodyJson: '{}'}}";
        let engine = with(expire).unwrap();
        let settings = engine.settings("c");
        let requests: Vec<_> =
            settings.schedules().map(|(name, s)| (&**name, &*s.method, s.body.as_deref())).collect();
        assert_eq!(requests, [("expire", "POST", Some("{}"))]);

        let stored = |cron: &str| {
            let settings = with(&expire.replace("@daily", cron)).unwrap().settings("c");
            settings.schedules().map(|(_, schedule)| schedule.timetable.cron.clone()).collect::<Vec<_>>()
        };
        assert_eq!(stored("5/20 * */1 * MON"), ["5-59/20 * * * MON"]);
        assert_eq!(stored("0 0 30 2 *"), [""; 0]);

        let message =
            with(&format!("{expire}, {}", expire.replace("@daily", "0 0 32 2 *"))).unwrap_err().message;
        for part in
            ["but expire is repeated", "spec.schedules[expire].cron \"0 0 32 2 *\" has the invalid day"]
        {
            assert!(message.contains(part), "{part} in {message}");
        }
    }

    #[test]
    fn the_settings_of_an_importing_engine_say_so() {
        let spec = "{consensusGroup: {name: g}, import: {}, agents: [{class: a, app: {port: 80}, apply: {path: /}}]}";
        let engine = validate(&object(spec)).unwrap();
        assert!(engine.settings("c").engine_settings().imports);
    }

    #[test]
    fn read_only_enters_the_settings() {
        let spec = "{consensusGroup: {name: g}, readOnly: true, agents: [{class: a, app: {port: 80}, apply: {path: /}}]}";
        let engine = validate(&object(spec)).unwrap();
        assert!(engine.settings("c").is_read_only());
    }

    #[test]
    fn a_size_with_an_unknown_unit_gets_no_error_about_its_range() {
        let spec = "
consensusGroup: {name: g}
quota: {bytesPerSecond: 5MB}
agents:
- {class: a, app: {port: 80}, replicate: {maxBodySize: 4MiB, rules: [{methods: [PUT], pathPrefix: /}]}}
- {class: b, app: {port: 80}, apply: {path: /, batch: {maxBytes: 64KiB}}}
";
        let message = validate(&object(spec)).unwrap_err().message;
        let advice: Vec<_> = message.split("; ").filter_map(|error| error.rsplit(": ").next()).collect();
        assert_eq!(advice, ["write 5M", "write 4Mi", "write 64Ki"], "{message}");
    }

    #[test]
    fn all_validation_errors_are_reported_together() {
        let object = object(
            "
kafka: {bootstrapServers: [a:1], replicationFactor: 1, topic: {config: {min.insync.replicas: '2', max.message.bytes: '16777217'}}}
agents:
- {class: a, app: {port: 7072}, apply: {path: /}}
- {class: a, app: {port: 80}, apply: {path: /}}
- {class: b, app: {port: 80}}
",
        );
        let problem = validate(&object).unwrap_err();
        assert_eq!(problem.reason, "InvalidSpec");
        for part in [
            "min.insync.replicas",
            "max.message.bytes",
            "a].app.port",
            "class must be unique, but a is repeated",
            "exactly one of",
        ] {
            assert!(problem.message.contains(part), "{part} in {}", problem.message);
        }
    }
}
