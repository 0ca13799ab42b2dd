//! The checks that need only an engine's spec.

use decree_crds::DecisionEngine;
use decree_crds::engine::agents::{Agent, Digest, LocalRoutes};
use decree_crds::engine::deterministic::Runtime;
use decree_wire::hook::{Capability, DEFAULT_GENERATOR};

use crate::render::finding::Finding;

pub(super) fn check(engine: &DecisionEngine) -> Vec<Finding> {
    let spec = &engine.spec;
    let classes = spec.agents.iter().flat_map(class);
    let local_api = (!spec.restricts_local_api()).then(|| {
        Finding::failure(
            "LocalApiUnrestricted",
            "One forged request from the application can export the whole log, or write without authorize.",
            "Remove spec.restrictLocalApi: false.",
        )
    });
    classes.chain(local_api).chain(durability(engine)).chain(connections(engine)).collect()
}

fn class(agent: &Agent) -> Vec<Finding> {
    let name = &agent.class;
    let mut findings = Vec::new();
    if agent.replicate.as_ref().is_some_and(|replicate| !replicate.checks_clients()) {
        let fix = "Set replicate.authorize, for example to {jwt: {audiences: [ENGINE], subjects: \
                   [\"system:serviceaccount:NAMESPACE:NAME\"]}}.";
        let message = format!("Anyone who can reach a pod of class {name} can change every replica.");
        findings.push(Finding::failure("WritersUnauthenticated", message, fix));
        if agent.app.deliver_headers.is_some() {
            let message = format!(
                "Class {name} has deliverHeaders and admits anyone, so anonymous writes get the application's credentials."
            );
            findings.push(Finding::failure("DeliverHeadersUnprotected", message, fix));
        }
    }
    let is_needed = |routes: &LocalRoutes| *routes == LocalRoutes::Commands && agent.apply.is_some();
    if !agent.local_api.iter().flatten().all(is_needed) {
        findings.push(Finding::warning(
            "LocalApiOpened",
            format!(
                "localApi lets a forged request from class {name} read the log or write without authorize."
            ),
            "Remove localApi, unless the application uses those routes.",
        ));
    }
    if agent.app.state_check.is_none() && agent.app.volume_check.is_none() {
        findings.push(Finding::failure(
            "NoStateCheck",
            format!("Class {name} has no state check, so a replica can lose or change its state unnoticed."),
            match agent.has_volume() {
                true => "Set app.volumeCheck to {}, which compares the files in snapshot.volume.",
                false => "Set app.stateCheck.path to a path that returns the whole state or its checksum.",
            },
        ));
    }
    if matches!(agent.digest, Digest::None) {
        findings.push(Finding::warning(
            "NoDigest",
            format!("Class {name} compares no responses, so replicas can decide differently unnoticed."),
            "Remove digest: None, and list the fields that vary in digestIgnore.",
        ));
    }
    findings
}

/// Java's own signers are affected. In the other runtimes, only some libraries are.
///
/// If the spec names no generator, the status has the log's. A manifest without a status is taken for a new log.
pub(super) fn generator(engine: &DecisionEngine, agent: &Agent) -> Option<Finding> {
    let hook = agent.app.deterministic.as_ref()?;
    let known = hook.generator.map(i32::unsigned_abs).or_else(|| engine.generator(&agent.class));
    if known.is_none_or(|generator| Capability::SignatureNonces.is_in(generator)) {
        return None;
    }
    let name = &agent.class;
    let fix = format!(
        "Set app.deterministic.generator to {DEFAULT_GENERATOR}. Then rotate every ECDSA, DSA or similar key that a \
         command has signed with. Remove the field afterward, so that the class gets later generators."
    );
    if matches!(hook.runtime, Runtime::Java) {
        let message = format!(
            "The generator of class {name} can give two signatures the same nonce, which reveals the private key."
        );
        return Some(Finding::failure("SigningKeysExposed", message, fix));
    }
    let message = format!(
        "With the generator of class {name}, a signing library that is not native code can repeat a nonce, which \
         reveals the private key."
    );
    Some(Finding::warning("GeneratorOutdated", message, fix))
}

fn durability(engine: &DecisionEngine) -> Vec<Finding> {
    let spec = &engine.spec;
    let mut findings = Vec::new();
    if let Some(kafka) = &spec.kafka
        && (kafka.replication_factor < 3
            || kafka.topic.config.get("min.insync.replicas").is_some_and(|count| count == "1"))
    {
        findings.push(Finding::failure(
            "TopicUnderReplicated",
            "Losing one broker can stop writes or lose acknowledged commands.",
            "Set spec.kafka.replicationFactor to 3, and min.insync.replicas to 2. Reassign an existing topic's replicas.",
        ));
    }
    let Some(snapshots) = &spec.snapshots else {
        findings.push(Finding::failure(
            "NoSnapshots",
            "Snapshots are off, so the log grows without limit and every new pod replays all of it.",
            "Set spec.snapshots. With Raft, {} is enough. Kafka and Pulsar need a bucket in its s3, azure or gcs.",
        ));
        return findings;
    };
    if !engine.spec.has_bucket() {
        findings.push(Finding::warning(
            "SnapshotsInCluster",
            "The snapshots are only on the pods' volumes, and are lost with them. A backup of those volumes, such as \
             Velero's, does not replace a bucket or an export.",
            "Set spec.snapshots.s3, azure or gcs, or schedule exports as in docs/how-to/backup.md.",
        ));
    }
    if snapshots.retain.is_none() {
        findings.push(Finding::warning(
            "NoRetention",
            "Only the newest snapshots are kept, so the state before a bad write may be gone when you notice it.",
            "Set spec.snapshots.retain, for example to 168h, and provide the space.",
        ));
    }
    findings
}

fn connections(engine: &DecisionEngine) -> Vec<Finding> {
    let spec = &engine.spec;
    // The field, and whether it has TLS, credentials, and none of the operator's.
    let mut services = Vec::new();
    if let Some(kafka) = &spec.kafka {
        let has_login = kafka.sasl.is_some()
            || kafka.aws_iam.is_some()
            || kafka.tls.as_ref().is_some_and(|tls| tls.client_secret.is_some());
        services.push(("kafka", kafka.tls.is_some(), has_login, kafka.admin.is_some()));
    }
    if let Some(pulsar) = &spec.pulsar {
        let has_tls = pulsar.service_url.starts_with("pulsar+ssl:") && pulsar.admin_url.starts_with("https:");
        services.push(("pulsar", has_tls, pulsar.token.is_some(), pulsar.admin_token.is_some()));
    }
    if let Some(redis) = spec.conflict_free.as_ref().map(|settings| &settings.redis) {
        let has_login =
            redis.secret.is_some() || redis.tls.as_ref().is_some_and(|tls| tls.client_secret.is_some());
        services.push(("conflictFree.redis", redis.url.starts_with("rediss:"), has_login, true));
    }
    let bucket_field;
    if let Some(bucket) = engine.spec.bucket()
        && let Some(endpoint) = &bucket.endpoint
    {
        bucket_field = format!("snapshots.{}", bucket.provider.field());
        services.push((&bucket_field, endpoint.starts_with("https:"), true, true));
    }
    let mut findings = Vec::new();
    for (field, has_tls, has_login, is_separate) in services {
        if !has_tls {
            findings.push(Finding::failure(
                "ConnectionUnencrypted",
                format!("spec.{field} uses no TLS, so its data can be read and changed on the network."),
                "Set tls for Kafka. Otherwise use URLs with https://, rediss:// or pulsar+ssl://.",
            ));
        }
        if !has_login {
            findings.push(Finding::failure(
                "ConnectionUnauthenticated",
                format!("spec.{field} has no credentials, so anyone who reaches that service can write to the engine."),
                "Require a login there, and set sasl for Kafka, token for Pulsar or secret for Redis.",
            ));
        } else if !is_separate {
            findings.push(Finding::failure(
                "NoAdminCredentials",
                format!("The agents share the operator's credentials in spec.{field}, so any pod can manage the log's topic."),
                "Give the operator its own, in spec.kafka.admin or spec.pulsar.adminToken.",
            ));
        }
    }
    findings
}
