//! Checks the rules that relate `spec.snapshots` to other fields, and resolves the default of `maxLag`.

use std::time::Duration;

use decree_crds::DecisionEngine;
use decree_crds::engine::DecisionEngineSpec;
use decree_crds::engine::agents::Agent;
use decree_crds::engine::bucket::Bucket;
use decree_wire::document::erasure::Policy;
use decree_wire::document::snapshots::Provider;
use decree_wire::file_state::exclusion_error;
use decree_wire::rollout::is_revision;

use crate::model::conditions::ValidationErrors;
use crate::model::duration::milliseconds;
use crate::model::feature_files::Server;

/// The default of `maxLag` with snapshots. Without them a restart replays the whole log, so it is off.
const DEFAULT_MAX_LAG: Duration = Duration::from_secs(5);

/// Records an error for each combination of snapshot fields that cannot work.
pub(super) fn check(object: &DecisionEngine, errors: &mut ValidationErrors) {
    let spec = &object.spec;
    if let Some(snapshots) = &spec.snapshots {
        let raft = spec.consensus_group.is_some();
        errors.require(
            raft || object.spec.has_bucket(),
            "spec.snapshots.s3 is required with the Kafka backend and the Pulsar backend, or else azure or gcs",
        );
        check_buckets("spec.snapshots", &snapshots.buckets(), errors);
        errors.require(
            !(raft && snapshots.trim_log),
            "spec.snapshots.trimLog must not be set with spec.consensusGroup, because a Raft log is always \
             purged and its topics are never trimmed",
        );
        errors.require(
            snapshots.retain.is_none_or(|retain| milliseconds(retain) >= 60_000),
            "spec.snapshots.retain must be at least 1m",
        );
        if let Some(obstacle) = erasure_policy(spec).and_then(|policy| policy.obstacle()) {
            errors.require(false, format!("spec.{obstacle}"));
        }
    }
    for agent in &spec.agents {
        check_class(agent, spec.snapshots.is_some(), errors);
        check_rollout(agent, errors);
    }
}

fn erasure_policy(spec: &DecisionEngineSpec) -> Option<Policy> {
    let snapshots = spec.snapshots.as_ref()?;
    let without_state = spec.agents.iter().find(|agent| agent.snapshot.is_none());
    Some(Policy {
        after_ms: milliseconds(snapshots.erase_after?),
        retain_ms: snapshots.retain.map_or(0, milliseconds),
        keep: snapshots.keep.unsigned_abs(),
        class_without_state: without_state.map(|agent| agent.class.clone()),
        is_pulsar: spec.pulsar.is_some(),
        has_group_topics: spec.consensus_group.is_some() && spec.kafka.is_some(),
    })
}

/// Whether the operator deletes records from the log topic.
pub(super) fn trims_log(spec: &DecisionEngineSpec) -> bool {
    let Some(snapshots) = &spec.snapshots else { return false };
    snapshots.trim_log || snapshots.erase_after.is_some() && spec.consensus_group.is_none()
}

/// Checks what the sidecar configuration can no longer show.
pub(super) fn check_buckets(field: &str, buckets: &[Bucket], errors: &mut ValidationErrors) {
    errors.require(buckets.len() <= 1, format!("{field} must have only one of s3, azure and gcs"));
    for bucket in buckets {
        errors.require(
            bucket.provider != Provider::Gcs || !bucket.name.contains('/'),
            format!(
                "{field}.gcs.bucket must be a bucket's name, such as shop-snapshots, without gs:// or a path"
            ),
        );
        if let Some(account) = account_url(bucket) {
            errors.require(
                false,
                format!("{field}.azure.endpoint must not have the container. Write {account}."),
            );
        }
        errors.require(
            Server::Snapshots(bucket.provider).bucket(bucket).provider() == bucket.provider,
            format!("{field}.s3.bucket must be a bucket name; for another provider, set {field}.azure or {field}.gcs"),
        );
    }
}

/// The endpoint of an Azure account without the container, if it ends with that. An emulator's ends with the account.
fn account_url(bucket: &Bucket) -> Option<&str> {
    let (account, container) = bucket.name.split_once('/').filter(|_| bucket.provider == Provider::Azure)?;
    let (url, last) = bucket.endpoint.as_ref()?.trim_end_matches('/').rsplit_once('/')?;
    (last == container && container != account && !url.ends_with('/')).then_some(url)
}

fn check_class(agent: &Agent, enabled: bool, errors: &mut ValidationErrors) {
    let field = format!("spec.agents[{}]", agent.class);
    let rules = agent.replicate.iter().flat_map(|replicate| &replicate.rules);
    let compact: Vec<_> = rules.filter(|rule| rule.compact).collect();
    errors.require(
        compact.iter().all(|rule| rule.methods.iter().any(|method| method.eq_ignore_ascii_case("PUT"))),
        format!("{field}.replicate.rules[].compact requires PUT among the rule's methods"),
    );
    let Some(source) = &agent.snapshot else { return };
    errors.require(enabled, format!("{field}.snapshot requires spec.snapshots"));
    errors.require(
        source.http.is_some() != source.volume.is_some(),
        format!("{field}.snapshot must have exactly one of http and volume"),
    );
    errors.require(
        compact.is_empty(),
        format!(
            "{field}.replicate.rules[].compact must not be set with snapshot, which stores the state instead \
             of the commands"
        ),
    );
}

/// A class's `snapshot.volume.exclude`.
pub(super) fn excluded_paths(agent: &Agent, errors: &mut ValidationErrors) -> Vec<String> {
    let class = &agent.class;
    let paths = agent.volume().map(|volume| volume.exclude.clone()).unwrap_or_default();
    for path in &paths {
        if let Some(error) = exclusion_error(path) {
            errors.require(false, format!("spec.agents[{class}].snapshot.volume.exclude: {path:?} {error}"));
        }
    }
    paths
}

fn check_rollout(agent: &Agent, errors: &mut ValidationErrors) {
    let Some(rollout) = &agent.rollout else { return };
    let field = format!("spec.agents[{}].rollout", agent.class);
    errors.require(
        agent.snapshot.is_some() || !agent.shares_first_start(),
        format!(
            "{field}.initialState FirstPod requires spec.snapshots and snapshot.http or snapshot.volume, because the other \
             pods must load the first pod's state"
        ),
    );
    errors.require(
        !(agent.starts_now() && agent.shares_first_start()),
        format!("{field}.initialState FirstPod must not be set with startAt: Now, because only a new engine shares its first start"),
    );
    errors.require(
        agent.snapshot.is_some() || agent.handover().is_none(),
        format!(
            "{field}.strategy Handover requires spec.snapshots and snapshot.http or snapshot.volume, because a new \
             revision must load the state instead of replaying commands"
        ),
    );
    errors.require(
        rollout.revision.as_deref().filter(|_| agent.hands_over()).is_none_or(is_revision),
        format!("{field}.revision must have 1 to 253 printable ASCII characters, without spaces"),
    );
    errors.require(
        rollout.timeout.is_none_or(|timeout| (1000..=86_400_000).contains(&milliseconds(timeout))),
        format!("{field}.timeout must be from 1s to 24h"),
    );
}

/// The lag above which an agent is restarted, or `None` if that is turned off.
pub(super) fn max_lag(spec: &DecisionEngineSpec, errors: &mut ValidationErrors) -> Option<Duration> {
    let Some(configured) = spec.failure_detection.max_lag else {
        return spec.snapshots.as_ref().map(|_| DEFAULT_MAX_LAG);
    };
    let lag = Duration::from(configured);
    let max_lag = (!lag.is_zero()).then_some(lag);
    errors.require(
        max_lag.is_none_or(|lag| !configured.is_negative() && lag >= Duration::from_secs(1)),
        "spec.failureDetection.maxLag must be at least 1s, or 0s to turn off restarts for lag",
    );
    max_lag
}

#[cfg(test)]
mod tests {
    use super::*;

    const RAFT: &str = "consensusGroup: {name: g}";
    const KAFKA: &str = "kafka: {bootstrapServers: ['a:1']}";
    const APPLY: &str = "apply: {path: /}";
    const COMPACT: &str = "replicate: {rules: [{methods: [PUT], pathPrefix: /, compact: true}]}";

    fn spec(backend: &str, rest: &str, class: &str) -> DecisionEngineSpec {
        let yaml = format!("{backend}\n{rest}\nagents: [{{class: a, app: {{port: 80}}, {class}}}]");
        serde_yaml::from_str(&yaml).unwrap()
    }

    fn errors_of(backend: &str, rest: &str, class: &str) -> String {
        let mut errors = ValidationErrors::default();
        check(&DecisionEngine::new("e", spec(backend, rest, class)), &mut errors);
        errors.into_message().unwrap_or_default()
    }

    #[test]
    fn combinations_that_cannot_work_are_rejected() {
        let on = "snapshots: {}";
        let volume = "snapshot: {volume: {name: data}}";
        for (errors, expected) in [
            (errors_of(KAFKA, on, APPLY), "s3 is required"),
            (errors_of(RAFT, "snapshots: {trimLog: true}", APPLY), "trimLog must not be set"),
            (errors_of(RAFT, "snapshots: {retain: 59s}", APPLY), "retain must be at least 1m"),
            (errors_of(RAFT, "", &format!("{APPLY}, {volume}")), "requires spec.snapshots"),
            (errors_of(RAFT, on, &format!("{APPLY}, snapshot: {{}}")), "exactly one of http and volume"),
            (errors_of(RAFT, on, &format!("{COMPACT}, {volume}")), "must not be set with snapshot"),
            (errors_of(RAFT, on, &COMPACT.replace("PUT", "POST")), "requires PUT"),
        ] {
            assert!(errors.contains(expected) && !errors.contains(';'), "{expected} in {errors}");
        }
        assert_eq!(errors_of(RAFT, "", COMPACT), "");
        assert_eq!(errors_of(KAFKA, "snapshots: {trimLog: true, s3: {bucket: b}}", COMPACT), "");
    }

    #[test]
    fn a_time_limit_for_erasure_is_refused_where_it_cannot_hold_and_trims_a_topic() {
        let state = &format!("{APPLY}, snapshot: {{volume: {{name: data}}}}");
        let limit = |rest: &str| format!("snapshots: {{eraseAfter: 2h, s3: {{bucket: b}}, {rest}}}");
        let pulsar = "pulsar: {serviceUrl: 'pulsar://a:1', adminUrl: 'http://a:2'}";
        for (errors, expected) in [
            (errors_of(RAFT, &limit(""), APPLY), "the snapshots of class a store its commands"),
            (errors_of(RAFT, &limit("retain: 2h"), state), "longer than snapshots.retain"),
            (errors_of(RAFT, &limit("keep: 1"), state), "needs two snapshots"),
            (errors_of(&format!("{RAFT}\n{KAFKA}"), &limit(""), state), "topics of a Raft group"),
            (errors_of(pulsar, &limit(""), state), "a Pulsar log"),
        ] {
            assert!(errors.contains(expected), "{expected} in {errors}");
        }
        for backend in [RAFT, KAFKA] {
            assert_eq!(errors_of(backend, &limit("retain: 1h"), state), "");
            assert_eq!(trims_log(&spec(backend, &limit(""), state)), backend == KAFKA);
        }
    }

    #[test]
    fn max_lag_is_on_by_default_only_with_snapshots() {
        let resolved = |rest: &str| {
            let mut errors = ValidationErrors::default();
            let lag = max_lag(&spec(RAFT, rest, APPLY), &mut errors);
            errors.into_message().map_or(Ok(lag.map(|lag| lag.as_secs())), Err)
        };
        assert_eq!(resolved(""), Ok(None));
        assert_eq!(resolved("snapshots: {}"), Ok(Some(5)));
        assert_eq!(resolved("failureDetection: {maxLag: 1m}"), Ok(Some(60)));
        assert_eq!(resolved("snapshots: {}\nfailureDetection: {maxLag: 0s}"), Ok(None));
        assert!(resolved("failureDetection: {maxLag: 10ms}").is_err());
    }

    #[test]
    fn a_handover_needs_a_snapshot_of_the_state() {
        let errors = |rest: &str, source: &str, more: &str| {
            errors_of(RAFT, rest, &format!("{APPLY}, {source} rollout: {{strategy: Handover, {more}}}"))
        };
        let on = "snapshots: {}";
        let volume = "snapshot: {volume: {name: data}},";
        assert_eq!(errors(on, volume, "revision: v1.2, timeout: 1s"), "");
        assert_eq!(errors_of(RAFT, "", &format!("{APPLY}, rollout: {{}}")), "");
        for (errors, expected) in [
            (errors(on, "", ""), "must load the state"),
            (errors("", volume, ""), "requires spec.snapshots"),
            (errors(on, volume, "revision: 'a b'"), "rollout.revision must"),
            (errors(on, volume, "timeout: 10ms"), "rollout.timeout must"),
        ] {
            assert!(errors.contains(expected) && !errors.contains(';'), "{expected} in {errors}");
        }
    }

    #[test]
    fn only_the_listed_paths_are_excluded_and_they_must_be_valid() {
        let excluded = |field: &str| {
            let class = format!(
                "class: a, app: {{port: 80, stateCheckIgnore: [/a.db]}}, snapshot: {{volume: {{name: data, {field}}}}}"
            );
            let agent = serde_yaml::from_str(&format!("{{{class}}}")).unwrap();
            let mut errors = ValidationErrors::default();
            let paths = excluded_paths(&agent, &mut errors);
            errors.into_message().map_or(Ok(paths), Err)
        };
        assert_eq!(excluded(""), Ok(vec![]));
        assert_eq!(excluded("exclude: ['/*.log']").unwrap(), ["/*.log"]);
        assert!(
            excluded("exclude: ['/*']").unwrap_err().starts_with("spec.agents[a].snapshot.volume.exclude")
        );
    }
}
