//! Decides whether the log topic belongs to the engine, belongs to someone else, or was lost. No I/O.

use decree_crds::engine::status::TopicStatus;
use decree_crds::labels;
use decree_kafka::NO_TOPIC_ID;
use decree_wire::level::LogCapability;
use decree_wire::position::EngineName;
use decree_wire::settings::Settings;
use kube::ResourceExt;

use crate::backend::log::{Scan, Topic};
use crate::controller::cache::engines::ObservedTopics;
use crate::controller::engine::observed::Fetched;
use crate::model::conditions::{Alert, Problem};
use crate::model::spec::{Engine, Kafka};

/// The progress message for [`Verdict::Reading`].
pub(crate) const SCANNING: &str = "Scanning the log topic for its settings entry.";

/// The state of the log topic from the engine's point of view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The topic does not exist and should be created.
    Absent,
    /// Undecided: the scan has only reached this position.
    Reading(u64),
    /// The topic is lost or cannot be used.
    Refused(Problem),
    /// The topic is the engine's log.
    Ours {
        /// What to record in the status.
        topic: TopicStatus,
        /// The position and content of the first settings entry, if one has been written.
        settings: Option<(u64, Box<Settings>)>,
    },
}

/// The inputs to the ownership decision.
#[derive(Clone, Copy, Debug)]
pub struct Evidence<'a> {
    /// The topic recorded in the status.
    pub remembered: Option<&'a TopicStatus>,
    /// The topic that was found, and its settings scan.
    pub found: Option<&'a (Topic, Scan)>,
    /// The earliest offset that the log retains.
    pub start: u64,
    /// The topic ID or cluster UID whose loss an administrator accepted by annotation.
    pub accepted: Option<&'a str>,
    /// Whether this engine requested the topic's creation.
    pub asked: bool,
    /// Whether the engine has `spec.snapshots`.
    pub snapshots: bool,
    /// The offset before which the snapshots of every class replace the log, if there is one.
    pub covered: Option<u64>,
}

impl<'a> Evidence<'a> {
    /// The evidence in the observed state, without regard to the agents' snapshots.
    pub(crate) fn of(engine: &Engine, fetched: &'a Fetched, topics: &'a ObservedTopics) -> Self {
        Self {
            remembered: fetched.recorded_topic(),
            found: topics.log.as_ref(),
            start: topics.start,
            accepted: fetched.object.annotations().get(labels::ACCEPT_NEW_LOG).map(String::as_str),
            asked: fetched.asked,
            snapshots: engine.features.snapshots.is_some(),
            covered: None,
        }
    }
}

/// What the spec says about the log topic, and how messages refer to that.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TopicSpec<'a> {
    pub(crate) name: &'a String,
    pub(crate) adopt: bool,
    pub(crate) name_field: &'static str,
    pub(crate) adopt_field: &'static str,
    /// What must have happened to a topic whose ID has changed.
    pub(crate) id_changed_by: &'static str,
}

/// Classifies the topic by its ID or, if the status records none, by its contents.
pub(crate) fn classify(
    engine: &EngineName,
    kafka: &Kafka,
    cluster: &str,
    evidence: &Evidence<'_>,
) -> Verdict {
    let spec = TopicSpec {
        name: &kafka.topic,
        adopt: kafka.adopt,
        name_field: "spec.kafka.topic.name",
        adopt_field: "spec.kafka.topic.adopt",
        id_changed_by: "deleted and recreated",
    };
    classify_topic(engine, spec, cluster, evidence)
}

/// [`classify`] for any backend with a log topic.
pub(crate) fn classify_topic(
    engine: &EngineName,
    spec: TopicSpec<'_>,
    cluster: &str,
    evidence: &Evidence<'_>,
) -> Verdict {
    let TopicSpec { name, adopt, name_field, adopt_field, id_changed_by } = spec;
    let loss_accepted = |recorded: &TopicStatus| evidence.accepted == Some(&recorded.id);
    let chosen = |recorded: &TopicStatus, scan: &Scan| {
        let Scan::Settings { settings, .. } = scan else { return false };
        let origin = &settings.cluster;
        adopt && evidence.accepted == Some(origin) && recorded.cluster.as_ref() != Some(origin)
    };
    // A log that was started without an ID keeps running.
    let has_no_id = evidence.found.is_some_and(|(topic, _)| topic.id == NO_TOPIC_ID);
    if has_no_id && evidence.remembered.is_none_or(|recorded| recorded.id != NO_TOPIC_ID) {
        return Verdict::Refused(without_id(name));
    }
    let (recorded, topic, scan) = match (evidence.remembered, evidence.found) {
        (None, None) => return Verdict::Absent,
        (Some(recorded), None) if loss_accepted(recorded) => return Verdict::Absent,
        (Some(recorded), None) => return Verdict::Refused(lost(engine, recorded)),
        (Some(recorded), Some((topic, scan))) if recorded.id != topic.id => {
            // The annotation must name the old ID, because it stays on the engine and must not approve a
            // later replacement. It holds only one value, so naming the cluster that started the found log
            // also counts as choosing that log over the recorded one.
            if !loss_accepted(recorded) && !chosen(recorded, scan) {
                return Verdict::Refused(replaced(engine, recorded, topic, id_changed_by));
            }
            (None, topic, scan)
        }
        (recorded, Some((topic, scan))) => (recorded, topic, scan),
    };
    if topic.partitions != 1 {
        return conflict(format!(
            "Topic {name} has {} partitions, but a total order requires exactly one. Delete the topic, or \
             recreate the engine with a different {name_field}.",
            topic.partitions
        ));
    }
    // An accepted replacement for the old log is adopted with whatever records it has.
    let adopts = adopt || evidence.remembered.is_some();
    // Once the status records an adoption, it holds regardless of the current spec.
    let continues = |origin: &str| {
        let loss_accepted = adopt && evidence.accepted == Some(origin);
        origin == cluster
            || loss_accepted
            || recorded.is_some_and(|topic| topic.cluster.as_deref() == Some(origin))
    };
    let owned = |settings: Option<(u64, Box<Settings>)>, created| {
        let first = settings.as_ref().map(|(_, first)| first.as_ref());
        let trimmed = match check_start(name, recorded, first, evidence) {
            Ok(trimmed) => trimmed,
            Err(problem) => return Verdict::Refused(problem),
        };
        let name = name.clone();
        let id = topic.id.clone();
        let new_status = || TopicStatus { name, id, created, ..TopicStatus::default() };
        let origin = first.map(|first| &first.cluster).or(recorded.and_then(|topic| topic.cluster.as_ref()));
        let other = origin.filter(|origin| *origin != cluster).cloned();
        let topic = TopicStatus { cluster: other, trimmed, ..recorded.cloned().unwrap_or_else(new_status) };
        Verdict::Ours { topic, settings }
    };
    match scan {
        Scan::Unfinished { next, .. } => Verdict::Reading(*next),
        Scan::Settings { position, settings }
            if settings.engine == *engine && continues(&settings.cluster) =>
        {
            owned(Some((*position, settings.clone())), evidence.asked)
        }
        Scan::Settings { settings, .. } if settings.engine == *engine => conflict(format!(
            "Topic {name} is the log of an engine with this name on another cluster (kube-system UID {}). If \
             that cluster or a successor still uses it, recreate this engine with a different \
             {name_field}. If they and all their agents are permanently gone, or this cluster is \
             the successor, set {adopt_field}: true and run: {}",
            settings.cluster,
            accept_command(engine, &settings.cluster)
        )),
        Scan::Settings { settings, .. } => conflict(format!(
            "Topic {name} is the log of engine {} on the cluster with kube-system UID {}. Recreate this \
             engine with a different {name_field}.",
            settings.engine, settings.cluster
        )),
        Scan::Unreadable(reason) => Verdict::Refused(Problem::needs_action(
            "SettingsUnreadable",
            format!("Cannot parse the settings entry in topic {name}: {reason}. Upgrade the operator."),
        )),
        // An empty topic was just created by this operator, by one that exited before writing the status, or
        // in advance by an administrator.
        Scan::None { next: 0 } => owned(None, evidence.asked),
        // A plain producer wrote before the settings entry, or an existing topic is being adopted.
        Scan::None { .. } if adopts => owned(None, false),
        Scan::None { .. } => conflict(format!(
            "Topic {name} has records but no settings entry for this engine. To apply them as commands, set \
             {adopt_field}: true. Otherwise recreate the engine with a different \
             {name_field}, or delete the topic if it is not needed."
        )),
    }
}

/// Checks that snapshots replace whatever is missing from the start of the topic, and returns the value for
/// `status.topic.trimmed`. `first` is the engine's own first settings entry that the scan found.
fn check_start(
    name: &str,
    recorded: Option<&TopicStatus>,
    first: Option<&Settings>,
    evidence: &Evidence<'_>,
) -> Result<Option<i64>, Problem> {
    let recorded_start = recorded.and_then(|topic| topic.trimmed);
    if evidence.start == 0 {
        return Ok(recorded_start);
    }
    let start = Some(i64::try_from(evidence.start).unwrap_or(i64::MAX));
    let replaced = match recorded {
        // Without a settings entry in either place, the log's version and level would be lost.
        Some(topic) if first.is_none() && topic.settings.is_none() => false,
        Some(_) => start <= recorded_start || Some(evidence.start) <= evidence.covered,
        // The record of earlier trims was lost with the status, and no agent runs before the topic is accepted.
        None => first.is_some_and(|first| LogCapability::SnapshotEntries.is_in(first.level())),
    };
    match replaced {
        true if evidence.snapshots => Ok(recorded_start.max(start)),
        true => Err(trimmed_without_snapshots(name, evidence.start)),
        false if recorded.is_some() || first.is_some() => Err(trimmed(name, evidence.start)),
        false => Err(trimmed_before_adoption(name, evidence.start)),
    }
}

fn conflict(message: String) -> Verdict {
    Verdict::Refused(Problem::needs_action("TopicConflict", message))
}

/// The warning for a running engine whose log has no ID.
pub(crate) fn missing_id_warning(name: &str, topic: &Topic) -> Option<Alert> {
    (topic.id == NO_TOPIC_ID).then(|| Alert { reason: "TopicIdMissing", message: without_id(name).message })
}

fn without_id(name: &str) -> Problem {
    Problem::needs_action(
        "TopicIdMissing",
        format!(
            "The brokers report no ID for topic {name}, so agents could not tell it from a recreated topic. Use \
             brokers with topic IDs, such as Kafka 2.8 or later, or use the Raft backend."
        ),
    )
}

fn lost(engine: &EngineName, recorded: &TopicStatus) -> Problem {
    let TopicStatus { name, id, .. } = recorded;
    Problem::needs_action(
        "LogLost",
        format!(
            "Topic {name} (ID {id}) and its commands no longer exist, and the operator does not recreate it \
             automatically. To accept the loss and rebuild every agent from an empty log, run: {}",
            accept_command(engine, id)
        ),
    )
}

fn replaced(engine: &EngineName, recorded: &TopicStatus, topic: &Topic, how: &str) -> Problem {
    let TopicStatus { name, id, .. } = recorded;
    Problem::needs_action(
        "LogReplaced",
        format!(
            "Topic {name} was {how} (ID {id}, now {new}), and agents do not switch logs \
             automatically. To accept the loss of the old log and rebuild every agent from the new one, run: \
             {}",
            accept_command(engine, id),
            new = topic.id
        ),
    )
}

/// The command that accepts the loss of log `id`. It overwrites, because the annotation may still hold an
/// earlier ID.
fn accept_command(EngineName { namespace, name }: &EngineName, id: &str) -> String {
    let key = labels::ACCEPT_NEW_LOG;
    format!("kubectl -n {namespace} annotate decisionengine {name} --overwrite {key}={id}")
}

fn trimmed(name: &str, start: u64) -> Problem {
    Problem::needs_action(
        "LogTrimmed",
        format!(
            "Topic {name} was trimmed and now starts at offset {start}. Agents past that offset keep \
             running, but new agents cannot replay the log. Find what trimmed it (retention settings or \
             kafka-delete-records), then create a new engine."
        ),
    )
}

/// The problem for a topic that was trimmed behind snapshots, which the spec no longer configures.
fn trimmed_without_snapshots(name: &str, start: u64) -> Problem {
    Problem::needs_action(
        "LogTrimmed",
        format!(
            "Topic {name} starts at offset {start}, so new agents need a snapshot of the earlier commands. \
             Set spec.snapshots again, with the same bucket and prefix."
        ),
    )
}

/// The problem for a trimmed topic that is not the engine's log yet.
fn trimmed_before_adoption(name: &str, start: u64) -> Problem {
    Problem::needs_action(
        "LogTrimmed",
        format!(
            "Topic {name} cannot become the log because it was trimmed and starts at offset {start}. Copy \
             the records to a new topic and set spec.kafka.topic.name to it in a new engine, or let a new \
             engine create an empty topic."
        ),
    )
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::model::spec::{example, example_kafka};

    /// An engine without snapshots that has found nothing.
    const PLAIN: Evidence<'static> = Evidence {
        remembered: None,
        found: None,
        start: 0,
        accepted: None,
        asked: false,
        snapshots: false,
        covered: None,
    };

    fn topic(id: &str, partitions: i32) -> Topic {
        Topic { id: id.into(), partitions, replication: 3, config: Arc::default() }
    }

    fn recorded() -> TopicStatus {
        let name = "decree.shop.policy".into();
        let id = "one".into();
        TopicStatus { name, id, created: true, ..TopicStatus::default() }
    }

    fn scan_of(settings: Settings) -> Scan {
        Scan::Settings { position: 0, settings: Box::new(settings) }
    }

    fn matching_scan() -> Scan {
        scan_of(example().settings("cluster"))
    }

    fn verdict(recorded: Option<&TopicStatus>, found: Option<(Topic, Scan)>) -> Verdict {
        let evidence = Evidence { remembered: recorded, found: found.as_ref(), ..PLAIN };
        classify(&example().name, &example_kafka(), "cluster", &evidence)
    }

    fn reason(verdict: Verdict) -> &'static str {
        match verdict {
            Verdict::Refused(problem) => problem.reason,
            other => panic!("refused, not {other:?}"),
        }
    }

    #[test]
    fn a_recorded_log_is_identified_by_its_topic_id() {
        assert_eq!(verdict(None, None), Verdict::Absent);
        assert_eq!(reason(verdict(Some(&recorded()), None)), "LogLost");
        assert_eq!(
            reason(verdict(Some(&recorded()), Some((topic("two", 1), matching_scan())))),
            "LogReplaced"
        );
        for scan in [matching_scan(), Scan::None { next: 0 }, Scan::None { next: 7 }] {
            let settings = match &scan {
                Scan::Settings { position, settings } => Some((*position, settings.clone())),
                _ => None,
            };
            assert_eq!(
                verdict(Some(&recorded()), Some((topic("one", 1), scan))),
                Verdict::Ours { topic: recorded(), settings }
            );
        }
    }

    #[test]
    fn the_all_zero_id_starts_no_log_and_replaces_none() {
        let found = || Some((topic(NO_TOPIC_ID, 1), matching_scan()));
        assert_eq!(reason(verdict(None, found())), "TopicIdMissing");
        assert_eq!(reason(verdict(Some(&recorded()), found())), "TopicIdMissing");
        let running = TopicStatus { id: NO_TOPIC_ID.into(), ..recorded() };
        assert!(matches!(verdict(Some(&running), found()), Verdict::Ours { .. }));
    }

    #[test]
    fn an_unrecorded_log_is_identified_by_its_contents() {
        let adopted = TopicStatus { created: false, ..recorded() };
        let first = |scan| verdict(None, Some((topic("one", 1), scan)));
        assert!(
            matches!(first(matching_scan()), Verdict::Ours { topic, settings: Some(_) } if topic == adopted)
        );
        assert!(matches!(first(Scan::None { next: 0 }), Verdict::Ours { settings: None, .. }));
        assert_eq!(reason(first(Scan::None { next: 7 })), "TopicConflict");
        assert_eq!(first(Scan::Unfinished { next: 7, end: 9 }), Verdict::Reading(7));
        let foreign = |settings: Settings| reason(first(scan_of(settings)));
        assert_eq!(foreign(example().settings("another")), "TopicConflict", "the same name elsewhere");
        let mut other = example().settings("cluster");
        other.engine.name = "other".into();
        assert_eq!(foreign(other), "TopicConflict");
    }

    #[test]
    fn a_log_counts_as_created_only_if_the_engine_requested_it() {
        let classify_with = |requested, scan| {
            let found = (topic("one", 1), scan);
            let evidence =
                Evidence { remembered: None, found: Some(&found), accepted: None, asked: requested, ..PLAIN };
            classify(&example().name, &example_kafka(), "cluster", &evidence)
        };
        for requested in [true, false] {
            for scan in [Scan::None { next: 0 }, matching_scan()] {
                let verdict = classify_with(requested, scan);
                assert!(
                    matches!(&verdict, Verdict::Ours { topic, .. } if topic.created == requested),
                    "{verdict:?}"
                );
            }
            assert_eq!(
                reason(classify_with(requested, Scan::None { next: 7 })),
                "TopicConflict",
                "the records are foreign"
            );
        }
    }

    #[test]
    fn a_lost_log_is_reported_with_the_command_that_accepts_the_loss() {
        let command =
            "kubectl -n shop annotate decisionengine policy --overwrite decree.dev/accept-new-log=one";
        for found in [None, Some((topic("two", 1), matching_scan()))] {
            let Verdict::Refused(refused) = verdict(Some(&recorded()), found) else {
                panic!("expected a lost log");
            };
            assert!(refused.message.ends_with(command), "{}", refused.message);
        }
    }

    #[test]
    fn several_partitions_are_refused() {
        for status in [None, Some(&recorded())] {
            assert_eq!(reason(verdict(status, Some((topic("one", 2), matching_scan())))), "TopicConflict");
        }
    }

    #[test]
    fn the_accept_annotation_allows_a_new_log_to_replace_the_old_one() {
        let old = recorded();
        let classify_with = |accepted, found: Option<&(Topic, Scan)>| {
            let evidence = Evidence { remembered: Some(&old), found, accepted, ..PLAIN };
            classify(&example().name, &example_kafka(), "cluster", &evidence)
        };
        assert_eq!(classify_with(Some("one"), None), Verdict::Absent);
        assert_eq!(reason(classify_with(Some("other"), None)), "LogLost");
        let unknown = (topic("two", 1), Scan::None { next: 7 });
        assert_eq!(reason(classify_with(None, Some(&unknown))), "LogReplaced");
        let adopted_topic = classify_with(Some("one"), Some(&unknown));
        assert!(
            matches!(&adopted_topic, Verdict::Ours { topic, settings: None } if topic.id == "two" && !topic.created),
            "{adopted_topic:?}"
        );
        // The annotation approves a replacement only if it names the old log.
        assert_eq!(reason(classify_with(Some("two"), Some(&unknown))), "LogReplaced");
        let mut other = example().settings("cluster");
        other.engine.name = "other".into();
        let foreign = (topic("two", 1), scan_of(other));
        assert_eq!(
            reason(classify_with(Some("one"), Some(&foreign))),
            "TopicConflict",
            "another engine's log is never adopted"
        );
    }

    #[test]
    fn an_existing_topic_is_adopted_only_if_the_spec_allows_it() {
        let engine = example().name;
        let mut kafka = example_kafka();
        let found = (topic("one", 1), Scan::None { next: 7 });
        let evidence = Evidence { remembered: None, found: Some(&found), ..PLAIN };
        assert_eq!(reason(classify(&engine, &kafka, "cluster", &evidence)), "TopicConflict");
        kafka.adopt = true;
        let adopted = classify(&engine, &kafka, "cluster", &evidence);
        assert!(matches!(&adopted, Verdict::Ours { topic, settings: None } if !topic.created), "{adopted:?}");
        let trimmed = Evidence { start: 3, ..evidence };
        let Verdict::Refused(refused) = classify(&engine, &kafka, "cluster", &trimmed) else {
            panic!("expected a trimmed log");
        };
        assert_eq!(refused.reason, "LogTrimmed");
        assert!(refused.message.contains("Copy the records"), "{}", refused.message);
    }

    #[test]
    fn the_log_of_a_lost_cluster_is_adopted_on_request_and_stays_adopted() {
        let engine = example().name;
        let mut kafka = example_kafka();
        let found = (topic("one", 1), scan_of(example().settings("lost")));
        let evidence = Evidence { remembered: None, found: Some(&found), ..PLAIN };
        let Verdict::Refused(refused) = classify(&engine, &kafka, "cluster", &evidence) else {
            panic!("the other cluster may still exist");
        };
        let expected = ["UID lost", "permanently gone", "topic.adopt: true"];
        assert!(expected.iter().all(|part| refused.message.contains(part)), "{}", refused.message);
        kafka.adopt = true;
        assert_eq!(
            reason(classify(&engine, &kafka, "cluster", &evidence)),
            "TopicConflict",
            "the loss was not accepted"
        );
        let evidence = Evidence { accepted: Some("lost"), ..evidence };
        let adopted = classify(&engine, &kafka, "cluster", &evidence);
        let Verdict::Ours { topic: adopted_topic, settings: Some(_) } = &adopted else {
            panic!("{adopted:?}")
        };
        assert_eq!((adopted_topic.cluster.as_deref(), adopted_topic.created), (Some("lost"), false));
        let created = TopicStatus { id: "made".into(), ..recorded() };
        let base = evidence;
        let evidence = Evidence { remembered: Some(&created), ..base };
        assert_eq!(
            classify(&engine, &kafka, "cluster", &evidence),
            adopted,
            "the engine had created another log meanwhile"
        );
        let earlier = TopicStatus { id: "before".into(), ..adopted_topic.clone() };
        let evidence = Evidence { remembered: Some(&earlier), ..base };
        assert_eq!(
            reason(classify(&engine, &kafka, "cluster", &evidence)),
            "LogReplaced",
            "the annotation applied to the earlier log"
        );
        kafka.adopt = false;
        let evidence = Evidence { remembered: Some(adopted_topic), accepted: None, ..evidence };
        let kept = classify(&engine, &kafka, "cluster", &evidence);
        assert!(matches!(&kept, Verdict::Ours { topic, .. } if topic == adopted_topic), "{kept:?}");

        kafka.adopt = true;
        let mut other = example().settings("lost");
        other.engine.name = "other".into();
        let found = (topic("one", 1), scan_of(other));
        let evidence = Evidence { remembered: None, found: Some(&found), ..PLAIN };
        assert_eq!(
            reason(classify(&engine, &kafka, "cluster", &evidence)),
            "TopicConflict",
            "the log is another engine's"
        );
    }

    #[test]
    fn a_log_that_was_trimmed_without_snapshots_is_refused() {
        for scan in [matching_scan(), Scan::None { next: 7 }] {
            let found = (topic("one", 1), scan);
            let evidence = Evidence {
                remembered: Some(&recorded()),
                found: Some(&found),
                start: 5,
                accepted: None,
                asked: false,
                ..PLAIN
            };
            assert_eq!(
                reason(classify(&example().name, &example_kafka(), "cluster", &evidence)),
                "LogTrimmed"
            );
        }
    }

    /// Classifies a topic that starts at position 50. Returns the recorded trim, or the problem's message.
    fn trimmed_topic(scan: Scan, evidence: Evidence<'_>) -> Result<Option<i64>, String> {
        let found = (topic("one", 1), scan);
        let evidence = Evidence { found: Some(&found), start: 50, ..evidence };
        match classify(&example().name, &example_kafka(), "cluster", &evidence) {
            Verdict::Ours { topic, .. } => Ok(topic.trimmed),
            Verdict::Refused(problem) if problem.reason == "LogTrimmed" => Err(problem.message),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_trim_is_accepted_if_it_is_recorded_or_covered_by_snapshots() {
        let classify_with = |trimmed, covered, snapshots| {
            let recorded = TopicStatus { trimmed, ..recorded() };
            trimmed_topic(
                matching_scan(),
                Evidence { remembered: Some(&recorded), snapshots, covered, ..PLAIN },
            )
        };
        assert_eq!(classify_with(Some(60), None, true), Ok(Some(60)));
        assert_eq!(classify_with(Some(40), Some(50), true), Ok(Some(50)));
        assert!(classify_with(Some(40), Some(49), true).unwrap_err().contains("Find what trimmed it"));
        assert!(classify_with(None, None, true).unwrap_err().contains("Find what trimmed it"));
        assert!(classify_with(Some(50), None, false).unwrap_err().contains("Set spec.snapshots again"));
    }

    #[test]
    fn a_recreated_engine_accepts_its_trimmed_log_only_with_snapshots() {
        let at_level = |level| scan_of(Settings { level: Some(level), ..example().settings("cluster") });
        let with_snapshots = Evidence { snapshots: true, ..PLAIN };
        assert_eq!(trimmed_topic(at_level(4), with_snapshots), Ok(Some(50)));
        assert!(trimmed_topic(at_level(3), with_snapshots).is_err());
        assert!(trimmed_topic(at_level(4), PLAIN).unwrap_err().contains("Set spec.snapshots again"));
    }
}
