//! Keeps every class able to rebuild once snapshots have replaced the start of the log. No I/O.

use std::borrow::Cow;

use decree_wire::document::snapshots::{S3, Snapshots};
use decree_wire::heartbeat::Heartbeat;
use decree_wire::position::Position;

use crate::controller::engine::observed::Fetched;
use crate::model::conditions::Alert;
use crate::model::credentials::Data;
use crate::model::snapshot_locations::StoredLocations;
use crate::model::spec::{Backend, Class, Engine};
use crate::model::{import, skip};
use crate::remediation::detector::suspect::Liveness;
use crate::resources;

const RETAINED: &str = "SnapshotsRetained";

/// Where the sidecars must look for snapshots.
#[derive(Debug)]
pub(super) struct Locations<'a> {
    /// The engine, with its earlier snapshot settings if the spec has removed them too late.
    pub(super) engine: Cow<'a, Engine>,
    pub(super) previous: Vec<S3>,
    /// The credentials that are no longer in the spec.
    pub(super) files: Data,
    /// The retention period among those earlier settings.
    pub(super) retain_ms: Option<u64>,
}

pub(super) fn locations<'a>(engine: &'a Engine, fetched: &Fetched, alerts: &mut Vec<Alert>) -> Locations<'a> {
    let secret =
        fetched.secret.iter().filter(|secret| resources::belongs_to(&secret.metadata, &engine.name.name));
    let data = secret.flat_map(|secret| secret.data.iter().flatten());
    let mut stored =
        StoredLocations::read(data.map(|(name, bytes)| (name.clone(), bytes.0.clone())).collect());
    let mut locations = Locations {
        engine: Cow::Borrowed(engine),
        previous: Vec::new(),
        files: Data::new(),
        retain_ms: None,
    };
    // After a recovery, the status has no snapshots until an agent reports them again.
    let mut conditions = fetched.object.status.iter().flat_map(|status| &status.conditions);
    if engine.features.snapshots.is_none()
        && (may_be_trimmed(engine, fetched) || conditions.any(|condition| condition.type_ == RETAINED))
        && let Some(snapshots) = stored.keep_settings(&mut locations.files)
    {
        let message = format!(
            "spec.snapshots was removed, but new agents need the snapshots in {} because the log may have been \
             trimmed. The earlier settings stay in use. Restore spec.snapshots and agents[].snapshot.",
            snapshots.location()
        );
        alerts.push(Alert { reason: RETAINED, message });
        locations.engine.to_mut().features.snapshots = Some(snapshots);
        locations.retain_ms = stored.retain_ms();
    }
    if let Some(current) = &locations.engine.features.snapshots {
        if has_moved(current, fetched) {
            stored.finish_move(current);
        }
        locations.previous = stored.previous_buckets(current, &mut locations.files);
    }
    locations
}

/// Whether every live agent reports that it needs no other location than `current`.
fn has_moved(current: &Snapshots, fetched: &Fetched) -> bool {
    let report = current.moved_report();
    let mut live = live(fetched).peekable();
    live.peek().is_some() && live.all(|heartbeat| heartbeat.troubles.contains(&report))
}

fn live(fetched: &Fetched) -> impl Iterator<Item = &Heartbeat> {
    let live = fetched.view.agents.values().filter(|agent| agent.liveness == Liveness::Live);
    live.filter_map(|agent| agent.heartbeat.as_ref())
}

/// The position of the newest snapshot that is known of a class, which may have no agents now.
fn newest(class: &str, fetched: &Fetched) -> Option<Position> {
    let heartbeats = fetched.view.agents.values().filter_map(|agent| agent.heartbeat.as_ref());
    let reports = heartbeats.chain(&fetched.view.departed).filter(|heartbeat| heartbeat.class == class);
    let recorded = fetched
        .object
        .status
        .iter()
        .flat_map(|status| &status.snapshots)
        .filter(|snapshot| snapshot.class == class);
    let recorded = recorded.filter_map(|snapshot| u64::try_from(snapshot.position).ok().map(Position));
    reports.filter_map(|heartbeat| Some(heartbeat.snapshot?.position)).chain(recorded).max()
}

/// Whether the log may have lost its start. The members of a group purge it by themselves, once every class has a
/// snapshot. They may have done so before a class was added.
fn may_be_trimmed(engine: &Engine, fetched: &Fetched) -> bool {
    if let Backend::Group(_) = engine.order {
        let has_snapshot = |class: &Class| newest(&class.name, fetched).is_some();
        return engine.classes.iter().any(has_snapshot)
            && engine
                .classes
                .iter()
                .all(|class| has_snapshot(class) || class.settings.extensions.starts_now);
    }
    let recorded = fetched.object.status.as_ref().and_then(|status| status.topic.as_ref()?.trimmed);
    recorded > Some(0) || matches!(&fetched.topics, Some(Ok(topics)) if topics.start > 0)
}

/// The classes that may have neither the log's start nor a snapshot from before `position`.
pub(super) fn stranded_by_skip<'a>(
    engine: &'a Engine,
    fetched: &Fetched,
    position: Position,
) -> Vec<&'a str> {
    let is_stranded = |class: &&str| {
        let heartbeats = live(fetched).filter(|heartbeat| heartbeat.class == *class);
        let reports = heartbeats.filter_map(|heartbeat| {
            let mut report = heartbeat.snapshot?;
            report.trim_before = report.trim_before.max(heartbeat.skip.oldest_snapshot);
            Some(report)
        });
        skip::is_stranded(position, newest(class, fetched), reports)
    };
    // An export may start at a snapshot.
    let is_imported = import::first_position(&fetched.object.spec) > Some(position);
    let may_lack_start = is_imported || may_be_trimmed(engine, fetched);
    // A revision never replays the commands of its predecessor.
    let rollouts = || fetched.object.status.iter().flat_map(|status| &status.rollouts);
    let has_origin =
        |class: &str| rollouts().any(|rollout| rollout.class == class && rollout.origin.is_some());
    let classes = engine.classes.iter().map(|class| class.name.as_str());
    classes.filter(|class| may_lack_start || has_origin(class)).filter(is_stranded).collect()
}

#[cfg(test)]
mod tests {
    use decree_crds::engine::status::TopicStatus;
    use decree_wire::document::Document;
    use decree_wire::document::FILE;
    use k8s_openapi::api::core::v1::Secret;

    use super::super::tests::{fetched, provisioned};
    use super::super::{Action, plan};
    use super::*;
    use crate::model::spec::example;
    use crate::remediation::detector::suspect::{self, AgentView};

    fn snapshots(bucket: &str) -> Snapshots {
        let s3 = S3 { bucket: bucket.into(), access_key: Some("key.json".into()), ..S3::default() };
        Snapshots { s3: Some(s3), ..Snapshots::default() }
    }

    /// Plans for a spec with this bucket, whose access key is its name. Stores the Secret and returns the warnings.
    fn reconcile(fetched: &mut Fetched, bucket: Option<&str>) -> Vec<Alert> {
        let mut engine = example();
        engine.features.snapshots = bucket.map(snapshots);
        fetched.credentials.files =
            bucket.map(|bucket| ("key.json".into(), bucket.into())).into_iter().collect();
        let plan = plan(&engine, fetched);
        for action in plan.actions {
            if let Action::ApplySecret(secret) = action {
                fetched.secret = Some(*secret);
            }
        }
        plan.alerts
    }

    /// The access keys of the current and the previous buckets.
    fn keys(secret: Option<&Secret>) -> Vec<String> {
        let data = secret.unwrap().data.as_ref().unwrap();
        let document: decree_wire::document::Document = serde_json::from_slice(&data[FILE].0).unwrap();
        let files = document.files();
        files.map(|file| String::from_utf8(data[file].0.clone()).unwrap()).collect()
    }

    #[test]
    fn removed_snapshots_stay_in_use_only_if_the_log_was_trimmed() {
        for (trimmed, expected) in [(None, vec![]), (Some(50), vec!["old"])] {
            let mut fetched = fetched(Some(Ok(provisioned())));
            let topic = plan(&example(), &fetched).topic.unwrap();
            fetched.object.status.get_or_insert_default().topic = Some(TopicStatus { trimmed, ..topic });
            fetched.object.spec.snapshots = Some(serde_yaml::from_str("retain: 1m").unwrap());
            reconcile(&mut fetched, Some("old"));
            fetched.object.spec.snapshots = None;
            for _ in 0..2 {
                let alerts = reconcile(&mut fetched, None);
                let data = fetched.secret.as_ref().unwrap().data.as_ref().unwrap();
                assert_eq!(Document::read(&data[FILE].0).unwrap().retain_ms, trimmed.map(|_| 60_000));
                let is_named =
                    alerts.iter().any(|alert| alert.reason == RETAINED && alert.message.contains("s3://old"));
                assert_eq!(keys(fetched.secret.as_ref()), expected);
                assert_eq!(is_named, trimmed.is_some());
            }
        }
    }

    #[test]
    fn previous_buckets_are_kept_until_the_agents_report_the_current_one() {
        let mut fetched = fetched(Some(Ok(provisioned())));
        for bucket in ["old", "typo", "new", "new"] {
            reconcile(&mut fetched, Some(bucket));
        }
        for (reported, expected) in [("typo", vec!["new", "typo", "old"]), ("new", vec!["new"])] {
            let troubles = vec![snapshots(reported).moved_report()];
            let heartbeat = Some(Heartbeat { troubles, ..suspect::example("uid") });
            let pod = "a".into();
            let class = "opa".into();
            let liveness = Liveness::Live;
            fetched
                .view
                .agents
                .insert("uid".into(), AgentView { pod, class, liveness, heartbeat, lasting: vec![] });
            reconcile(&mut fetched, Some("new"));
            assert_eq!(keys(fetched.secret.as_ref()), expected);
        }
    }
}
