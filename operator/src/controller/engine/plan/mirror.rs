//! Plans a group's proposals and decisions topics: creation, drift correction and their entries in the
//! sidecar configuration. No I/O.

use std::collections::BTreeMap;

use decree_wire::document::Document;
use decree_wire::document::group::{Group, Ingest, Publish};

use crate::backend::kafka::replication;
use crate::backend::kafka::topic_config;
use crate::backend::kafka::topics::{NewTopic, Topic};
use crate::controller::cache::engines::ObservedTopics;
use crate::controller::engine::mirror::GroupTopics;
use crate::controller::engine::observed::Fetched;
use crate::model::conditions::{Alert, Problem};
use crate::model::spec::Kafka;

const FIELD: &str = "the ConsensusGroup";

/// A change to one topic.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// Create the topic.
    Make(NewTopic),
    /// Restore these configuration entries.
    PutBack(BTreeMap<String, String>),
}

/// The plan for a group's topics.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Steps {
    /// The changes, each with its topic's name.
    pub steps: Vec<(String, Step)>,
    /// Problems that keep the engine from being ready.
    pub problems: Vec<Problem>,
    /// Warnings that do not affect readiness.
    pub alerts: Vec<Alert>,
    /// A progress message, set while more information is needed from Kafka.
    pub waiting: Option<&'static str>,
}

/// Plans the changes to a group's topics.
#[must_use]
pub fn steps(kafka: &Kafka, mirror: &GroupTopics, fetched: &Fetched) -> Steps {
    let mut steps = Steps::default();
    if mirror.names().next().is_none() {
        return steps;
    }
    if let Some((decisions, _)) =
        mirror.decisions.as_ref().filter(|(of, _)| mirror.proposals.as_ref() == Some(of))
    {
        steps.problems.push(Problem::person(
            "TopicConflict",
            format!(
                "The ConsensusGroup uses topic {decisions} for both proposals and decisions, so every \
                 decision would be proposed again. Set its spec.ingest.topic and spec.publish.topic to \
                 different topics."
            ),
        ));
        return steps;
    }
    let Some(found) = steps.observed(kafka, fetched) else { return steps };
    if let Some(name) = &mirror.proposals {
        let kept = topic_config::enforced_proposals(kafka);
        steps.topic(kafka, (name, FIELD), (topic_config::proposals(kafka), &kept), found);
    }
    if let Some((name, _)) = &mirror.decisions {
        let kept = topic_config::decisions(kafka);
        let is_there = matches!(found.mirrored.get(name), Some(Some(topic)) if topic.partitions == 1);
        // Until the group has a genesis, an existing topic may belong to someone else, so leave its
        // configuration alone.
        if mirror.decided || !is_there {
            steps.topic(kafka, (name, FIELD), (kept.clone(), &kept), found);
        }
    }
    steps
}

impl Steps {
    /// The topics on the brokers. If they are unknown, records why.
    pub(super) fn observed<'a>(&mut self, kafka: &Kafka, fetched: &'a Fetched) -> Option<&'a ObservedTopics> {
        match &fetched.topics {
            None => self.waiting = Some("Fetching topic metadata from Kafka."),
            Some(Err(error)) => self.problems.push(Problem::kafka(error, &kafka.servers)),
            Some(Ok(found)) => return Some(found),
        }
        None
    }

    /// Creates the topic as `new`, or restores the settings `kept`. The user names it in `field`.
    pub(super) fn topic(
        &mut self,
        kafka: &Kafka,
        (name, field): (&str, &str),
        (new, kept): (NewTopic, &NewTopic),
        found: &ObservedTopics,
    ) {
        match found.mirrored.get(name) {
            None => self.waiting = Some("Fetching topic metadata from Kafka."),
            Some(None) => match replication::insufficient_brokers(kafka, found.brokers) {
                Some(problem) => self.problems.push(problem),
                None => self.steps.push((name.to_owned(), Step::Make(new))),
            },
            Some(Some(topic)) => self.keep(kafka, (name, field), kept, topic),
        }
    }

    fn keep(&mut self, kafka: &Kafka, (name, field): (&str, &str), kept: &NewTopic, topic: &Topic) {
        if topic.partitions != 1 {
            let (many, reason) = (topic.partitions, "TopicConflict");
            let why = format!(
                "Topic {name} has {many} partitions, but a total order requires exactly one. Delete it, or \
                 name a different topic in {field}."
            );
            self.problems.push(Problem::person(reason, why));
            return;
        }
        let drift = topic_config::config_drift(kafka, kept, topic);
        if !drift.is_empty() {
            self.steps.push((name.to_owned(), Step::PutBack(drift)));
        }
        self.alerts.extend(replication::drift(kafka, name, topic));
    }
}

/// The ingest and publish sections of the sidecar configuration. They name only topics that exist, and keep
/// their previous values while Kafka's state is unknown.
#[must_use]
pub fn sidecar_topics(mirror: &GroupTopics, fetched: &Fetched) -> (Option<Ingest>, Option<Publish>) {
    let found = fetched.topics.as_ref().and_then(|answer| answer.as_ref().ok());
    let before = before(fetched);
    let (ingested, published) = before.map(|group| (group.ingest, group.publish)).unwrap_or_default();
    let id = |name: &String, known: Option<(String, Option<String>)>| -> Option<Option<String>> {
        match found.and_then(|found| found.mirrored.get(name)) {
            Some(Some(topic)) => (topic.partitions == 1).then(|| Some(topic.id.clone())),
            Some(None) => None,
            None => known.filter(|(topic, _)| topic == name).map(|(_, id)| id),
        }
    };
    let ingest = mirror.proposals.as_ref().and_then(|topic| {
        let topic_id = id(topic, ingested.map(|Ingest { topic, topic_id }| (topic, topic_id)))?;
        Some(Ingest { topic: topic.clone(), topic_id })
    });
    let publish = mirror.decisions.as_ref().and_then(|(topic, guarantee)| {
        let topic_id = id(topic, published.map(|Publish { topic, topic_id, .. }| (topic, topic_id)))?;
        Some(Publish { topic: topic.clone(), topic_id, guarantee: *guarantee })
    });
    (ingest, publish)
}

fn before(fetched: &Fetched) -> Option<Group> {
    let data: &BTreeMap<_, _> = fetched.secret.as_ref()?.data.as_ref()?;
    serde_json::from_slice::<Document>(&data.get(decree_wire::document::FILE)?.0).ok()?.group
}

#[cfg(test)]
mod tests {
    use decree_wire::document::group::Guarantee;

    use super::super::tests::fetched;
    use super::*;
    use crate::backend::kafka::topic_config;
    use crate::backend::kafka::topics::Error;
    use crate::model::sidecar_config::{Log, render};
    use crate::model::spec::{Backend, example, example_kafka};
    use crate::resources;

    const PROPOSALS: &str = "p";
    const DECISIONS: &str = "d";

    fn both() -> GroupTopics {
        let decisions = Some((DECISIONS.to_owned(), Guarantee::ExactlyOnce));
        GroupTopics { proposals: Some(PROPOSALS.to_owned()), decisions, decided: true }
    }

    fn found(brokers: usize, topics: [(&str, Option<NewTopic>); 2]) -> Fetched {
        let topic = |(name, new): (&str, Option<NewTopic>)| {
            let topic = new.map(|NewTopic { replication, config }| Topic {
                id: format!("id-of-{name}"),
                partitions: 1,
                replication,
                config: config.into(),
            });
            (name.to_owned(), topic)
        };
        let mirrored = topics.into_iter().map(topic).collect();
        fetched(Some(Ok(ObservedTopics { brokers, start: 0, log: None, heartbeats: None, mirrored })))
    }

    fn made() -> [NewTopic; 2] {
        [topic_config::proposals(&example_kafka()), topic_config::decisions(&example_kafka())]
    }

    fn words(steps: &Steps) -> Vec<String> {
        let word = |(name, step): &(String, Step)| match step {
            Step::Make(_) => format!("make {name}"),
            Step::PutBack(entries) => {
                format!("{name}: {}", entries.keys().cloned().collect::<Vec<_>>().join(", "))
            }
        };
        steps.steps.iter().map(word).collect()
    }

    #[test]
    fn topics_are_made_and_then_left_alone() {
        let kafka = example_kafka();
        let none = steps(&kafka, &both(), &found(3, [(PROPOSALS, None), (DECISIONS, None)]));
        assert_eq!(words(&none), ["make p", "make d"]);
        let few = steps(&kafka, &both(), &found(2, [(PROPOSALS, None), (DECISIONS, None)]));
        assert_eq!((few.steps.len(), few.problems[0].reason), (0, "InsufficientBrokers"));
        let [proposals, decisions] = made();
        let there = found(3, [(PROPOSALS, Some(proposals)), (DECISIONS, Some(decisions))]);
        assert_eq!(steps(&kafka, &both(), &there), Steps::default());
    }

    #[test]
    fn how_long_proposals_are_kept_is_the_users_business_and_decisions_stay() {
        let [mut proposals, mut decisions] = made();
        for topic in [&mut proposals, &mut decisions] {
            topic.config.insert("retention.ms".into(), "1000".into());
            topic.config.insert("min.insync.replicas".into(), "1".into());
        }
        let drifted = found(3, [(PROPOSALS, Some(proposals)), (DECISIONS, Some(decisions))]);
        let put_back = steps(&example_kafka(), &both(), &drifted);
        assert_eq!(words(&put_back), ["p: min.insync.replicas", "d: min.insync.replicas, retention.ms"]);
        let before = GroupTopics { decided: false, ..both() };
        assert_eq!(words(&steps(&example_kafka(), &before, &drifted)), ["p: min.insync.replicas"]);
    }

    #[test]
    fn kafka_is_waited_for_only_where_a_topic_is_wanted() {
        let away = || fetched(Some(Err(Error::Unreachable("x".into()))));
        assert_eq!(steps(&example_kafka(), &GroupTopics::default(), &away()), Steps::default());
        let steps = |mirror: &GroupTopics, fetched: &Fetched| steps(&example_kafka(), mirror, fetched);
        assert_eq!(steps(&both(), &away()).problems[0].reason, "KafkaUnreachable");
        assert!(steps(&both(), &fetched(None)).waiting.is_some());
        let others = found(3, [("other", None), ("another", None)]);
        assert!(steps(&both(), &others).waiting.is_some(), "the group names other topics by now");
        let one = GroupTopics { proposals: Some(DECISIONS.to_owned()), ..both() };
        assert_eq!(steps(&one, &fetched(None)).problems[0].reason, "TopicConflict");
    }

    #[test]
    fn sidecars_are_told_of_what_is_there_and_do_not_forget_it_while_kafka_is_silent() {
        let id = |(ingest, publish): (Option<Ingest>, Option<Publish>)| {
            (ingest.and_then(|of| of.topic_id), publish.and_then(|of| of.topic_id))
        };
        let [proposals, decisions] = made();
        let there = found(3, [(PROPOSALS, Some(proposals)), (DECISIONS, Some(decisions))]);
        let known = (Some("id-of-p".to_owned()), Some("id-of-d".to_owned()));
        assert_eq!(id(sidecar_topics(&both(), &there)), known);
        assert_eq!(sidecar_topics(&both(), &fetched(None)), (None, None));

        let (ingest, publish) = sidecar_topics(&both(), &there);
        let mut group =
            resources::group::group("policy", &decree_crds::ConsensusGroupSpec::default(), None, "i:1", None);
        (group.ingest, group.publish) = (ingest, publish);
        let mirrors = Some(Box::new(example_kafka()));
        let engine =
            crate::model::spec::Engine { order: Backend::Group("policy".into()), mirrors, ..example() };
        let written = render(&engine, "cluster", Log::Group(Box::new(group)));
        assert_eq!(written.kafka.as_ref().map(|kafka| kafka.topic.as_str()), Some(""));
        let secret =
            resources::secret::secret(&engine, &written, &crate::model::credentials::Data::new()).unwrap();
        let silent = Fetched { secret: Some(secret), ..fetched(None) };
        assert_eq!(id(sidecar_topics(&both(), &silent)), known);
        let other = GroupTopics { proposals: Some("other".into()), ..both() };
        assert_eq!(id(sidecar_topics(&other, &silent)), (None, known.1));
    }
}
