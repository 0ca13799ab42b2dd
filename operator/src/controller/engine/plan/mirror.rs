//! Plans a group's proposals and decisions topics: creation, drift correction and their entries in the
//! sidecar configuration. No I/O.

use std::collections::BTreeMap;

use decree_wire::document::Document;
use decree_wire::document::group::{Group, Ingest, Publish};
use decree_wire::group::Durability;

use super::action::Plan;
use crate::backend::kafka::replication;
use crate::backend::kafka::topic_config;
use crate::backend::kafka::topics::{NewTopic, Topic};
use crate::controller::cache::engines::ObservedTopics;
use crate::controller::engine::mirror::{GroupTopics, wanted};
use crate::controller::engine::observed::Fetched;
use crate::model::conditions::{Alert, Problem};
use crate::model::spec::{Engine, Kafka};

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
pub fn steps(kafka: &Kafka, group_topics: &GroupTopics, fetched: &Fetched) -> Steps {
    let mut steps = Steps::default();
    if group_topics.names().next().is_none() {
        return steps;
    }
    if let Some((decisions, _)) =
        group_topics.decisions.as_ref().filter(|(name, _)| group_topics.proposals.as_ref() == Some(name))
    {
        steps.problems.push(Problem::needs_action(
            "TopicConflict",
            format!(
                "The ConsensusGroup uses topic {decisions} for both proposals and decisions, so every \
                 decision would be proposed again. Set its spec.ingest.topic and spec.publish.topic to \
                 different topics."
            ),
        ));
        return steps;
    }
    let Some(observed) = steps.observed(kafka, fetched) else { return steps };
    if let Some(name) = &group_topics.proposals {
        let enforced = topic_config::enforced_proposals(kafka);
        steps.topic(kafka, name, FIELD, topic_config::proposals(kafka), &enforced, observed);
    }
    if let Some((name, _)) = &group_topics.decisions {
        let enforced = topic_config::decisions(kafka);
        let exists = matches!(observed.mirrored.get(name), Some(Some(topic)) if topic.partitions == 1);
        // Until the group has a genesis, an existing topic may belong to someone else, so leave its
        // configuration alone.
        if group_topics.decided || !exists {
            steps.topic(kafka, name, FIELD, enforced.clone(), &enforced, observed);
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
            Some(Ok(observed)) => return Some(observed),
        }
        None
    }

    /// Creates the topic as `new`, or restores the settings `enforced`. The user names it in `field`.
    pub(super) fn topic(
        &mut self,
        kafka: &Kafka,
        name: &str,
        field: &str,
        new: NewTopic,
        enforced: &NewTopic,
        observed: &ObservedTopics,
    ) {
        match observed.mirrored.get(name) {
            None => self.waiting = Some("Fetching topic metadata from Kafka."),
            Some(None) => match replication::insufficient_brokers(kafka, observed.brokers) {
                Some(problem) => self.problems.push(problem),
                None => self.steps.push((name.to_owned(), Step::Make(new))),
            },
            Some(Some(topic)) => self.enforce(kafka, name, field, enforced, topic),
        }
    }

    fn enforce(&mut self, kafka: &Kafka, name: &str, field: &str, enforced: &NewTopic, topic: &Topic) {
        if topic.partitions != 1 {
            let partitions = topic.partitions;
            let reason = "TopicConflict";
            let message = format!(
                "Topic {name} has {partitions} partitions, but a total order requires exactly one. Delete it, or \
                 name a different topic in {field}."
            );
            self.problems.push(Problem::needs_action(reason, message));
            return;
        }
        let drift = topic_config::config_drift(kafka, enforced, topic);
        if !drift.is_empty() {
            self.steps.push((name.to_owned(), Step::PutBack(drift)));
        }
        self.alerts.extend(replication::drift(kafka, name, topic));
        self.alerts.extend(replication::single_copy(kafka, name, topic).map(Alert::from));
    }
}

/// Whether a new log may get its first settings entry. With `Published` durability, the decisions topic acknowledges
/// the commands, so it must be known to keep enough copies. If it does not, its warning in `plan` becomes a problem.
pub(super) fn may_start_log(engine: &Engine, fetched: &Fetched, plan: &mut Plan) -> bool {
    let Some((kafka, group)) = engine.kafka().zip(fetched.group.as_ref()) else { return true };
    if group.decided.as_ref().is_none_or(|genesis| genesis.durability != Durability::Published) {
        return true;
    }
    let Some((name, _)) = wanted(&engine.name, group).decisions else { return true };
    // `steps` creates a missing topic, and reports why one is unknown.
    let Some(Ok(observed)) = &fetched.topics else { return false };
    let Some(Some(topic)) = observed.mirrored.get(&name) else { return false };
    let Some(problem) = replication::single_copy(kafka, &name, topic) else { return true };
    plan.alerts.retain(|alert| alert.message != problem.message);
    plan.problems.push(problem);
    false
}

/// The ingest and publish sections of the sidecar configuration. They name only topics that exist, and keep
/// their previous values while Kafka's state is unknown.
pub(crate) fn sidecar_topics(
    group_topics: &GroupTopics,
    fetched: &Fetched,
) -> (Option<Ingest>, Option<Publish>) {
    let observed = fetched.topics.as_ref().and_then(|response| response.as_ref().ok());
    let group = stored(fetched);
    let (ingested, published) = group.map(|group| (group.ingest, group.publish)).unwrap_or_default();
    let id = |name: &String, known: Option<(String, Option<String>)>| -> Option<Option<String>> {
        match observed.and_then(|observed| observed.mirrored.get(name)) {
            Some(Some(topic)) => (topic.partitions == 1).then(|| Some(topic.id.clone())),
            Some(None) => None,
            None => known.filter(|(topic, _)| topic == name).map(|(_, id)| id),
        }
    };
    let ingest = group_topics.proposals.as_ref().and_then(|topic| {
        let topic_id = id(topic, ingested.map(|Ingest { topic, topic_id }| (topic, topic_id)))?;
        Some(Ingest { topic: topic.clone(), topic_id })
    });
    let publish = group_topics.decisions.as_ref().and_then(|(topic, guarantee)| {
        let topic_id = id(topic, published.map(|Publish { topic, topic_id, .. }| (topic, topic_id)))?;
        Some(Publish { topic: topic.clone(), topic_id, guarantee: *guarantee })
    });
    (ingest, publish)
}

fn stored(fetched: &Fetched) -> Option<Group> {
    let data: &BTreeMap<_, _> = fetched.secret.as_ref()?.data.as_ref()?;
    serde_json::from_slice::<Document>(&data.get(decree_wire::document::FILE)?.0).ok()?.group
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use decree_crds::{ConsensusGroup, ConsensusGroupSpec};
    use decree_wire::document::group::Guarantee;
    use decree_wire::group::{Genesis, MemberId};
    use decree_wire::position::{Incarnation, Position};

    use super::super::settings::plan_first;
    use super::super::tests::{appended, fetched};
    use super::*;
    use crate::backend::kafka::topic_config;
    use crate::backend::kafka::topics::Error;
    use crate::controller::engine::bound_group::GroupView;
    use crate::model::sidecar_config::{Log, render};
    use crate::model::spec::{Backend, example, example_kafka};
    use crate::resources;

    const PROPOSALS: &str = "p";
    const DECISIONS: &str = "d";

    fn both() -> GroupTopics {
        let decisions = Some((DECISIONS.to_owned(), Guarantee::ExactlyOnce));
        GroupTopics { proposals: Some(PROPOSALS.to_owned()), decisions, decided: true }
    }

    fn observed(brokers: usize, topics: [(&str, Option<NewTopic>); 2]) -> Fetched {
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

    fn new_topics() -> [NewTopic; 2] {
        [topic_config::proposals(&example_kafka()), topic_config::decisions(&example_kafka())]
    }

    fn describe(steps: &Steps) -> Vec<String> {
        let describe_step = |(name, step): &(String, Step)| match step {
            Step::Make(_) => format!("create {name}"),
            Step::PutBack(entries) => {
                format!("{name}: {}", entries.keys().cloned().collect::<Vec<_>>().join(", "))
            }
        };
        steps.steps.iter().map(describe_step).collect()
    }

    #[test]
    fn missing_topics_are_created_and_existing_ones_need_no_steps() {
        let kafka = example_kafka();
        let missing = steps(&kafka, &both(), &observed(3, [(PROPOSALS, None), (DECISIONS, None)]));
        assert_eq!(describe(&missing), ["create p", "create d"]);
        let few = steps(&kafka, &both(), &observed(2, [(PROPOSALS, None), (DECISIONS, None)]));
        assert_eq!((few.steps.len(), few.problems[0].reason), (0, "InsufficientBrokers"));
        let [proposals, decisions] = new_topics();
        let existing = observed(3, [(PROPOSALS, Some(proposals)), (DECISIONS, Some(decisions))]);
        assert_eq!(steps(&kafka, &both(), &existing), Steps::default());
    }

    #[test]
    fn retention_is_enforced_for_decisions_but_not_for_proposals() {
        let [mut proposals, mut decisions] = new_topics();
        for topic in [&mut proposals, &mut decisions] {
            topic.config.insert("retention.ms".into(), "1000".into());
            topic.config.insert("min.insync.replicas".into(), "1".into());
        }
        let drifted = observed(3, [(PROPOSALS, Some(proposals)), (DECISIONS, Some(decisions))]);
        let reverted = steps(&example_kafka(), &both(), &drifted);
        assert_eq!(describe(&reverted), ["p: min.insync.replicas", "d: min.insync.replicas, retention.ms"]);
        let undecided = GroupTopics { decided: false, ..both() };
        assert_eq!(describe(&steps(&example_kafka(), &undecided, &drifted)), ["p: min.insync.replicas"]);
    }

    #[test]
    fn a_topic_with_a_single_copy_is_reported_until_it_has_more() {
        let is_reported = |replication| {
            let [proposals, decisions] = new_topics();
            let proposals = NewTopic { replication, ..proposals };
            let state = observed(3, [(PROPOSALS, Some(proposals)), (DECISIONS, Some(decisions))]);
            let planned = steps(&example_kafka(), &both(), &state);
            assert!(planned.problems.is_empty(), "{planned:?}");
            planned.alerts.iter().any(|alert| alert.reason == "SingleCopy")
        };
        assert!(is_reported(1));
        assert!(!is_reported(3));
    }

    #[test]
    fn a_published_log_starts_only_on_a_decisions_topic_with_enough_copies() {
        let mirrors = Some(Box::new(example_kafka()));
        let engine = Engine { order: Backend::Group("policy".into()), mirrors, ..example() };
        let with_replicas = |replication| {
            let decisions = NewTopic { replication, ..topic_config::decisions(&example_kafka()) };
            observed(3, [(PROPOSALS, None), ("decree.shop.policy.decisions", Some(decisions))])
        };
        for (durability, mut state, starts, problem) in [
            (Durability::Published, with_replicas(1), false, Some("SingleCopy")),
            (Durability::Published, fetched(None), false, None),
            (Durability::Published, with_replicas(3), true, None),
            (Durability::Quorum, with_replicas(1), true, None),
        ] {
            let decided = Some(Genesis {
                incarnation: Incarnation("one".into()),
                base: Position(0),
                first: MemberId(1),
                durability,
                ancestors: Vec::new(),
            });
            let object = Some(Arc::new(ConsensusGroup::new("policy", ConsensusGroupSpec::default())));
            state.group = Some(GroupView { object, decided, ..GroupView::default() });
            let mut plan = Plan::default();
            plan_first(&engine, &state, &mut plan);
            assert_eq!(appended(&plan).is_some(), starts, "{plan:?}");
            assert_eq!(plan.problems.first().map(|problem| problem.reason), problem);
        }
    }

    #[test]
    fn kafka_is_required_only_if_the_group_has_topics() {
        let outage = || fetched(Some(Err(Error::Unreachable("x".into()))));
        assert_eq!(steps(&example_kafka(), &GroupTopics::default(), &outage()), Steps::default());
        let steps =
            |group_topics: &GroupTopics, fetched: &Fetched| steps(&example_kafka(), group_topics, fetched);
        assert_eq!(steps(&both(), &outage()).problems[0].reason, "KafkaUnreachable");
        assert!(steps(&both(), &fetched(None)).waiting.is_some());
        let others = observed(3, [("other", None), ("another", None)]);
        assert!(steps(&both(), &others).waiting.is_some(), "the group names other topics by now");
        let shared = GroupTopics { proposals: Some(DECISIONS.to_owned()), ..both() };
        assert_eq!(steps(&shared, &fetched(None)).problems[0].reason, "TopicConflict");
    }

    #[test]
    fn sidecars_keep_their_topic_ids_while_the_state_of_kafka_is_unknown() {
        let id = |(ingest, publish): (Option<Ingest>, Option<Publish>)| {
            (ingest.and_then(|section| section.topic_id), publish.and_then(|section| section.topic_id))
        };
        let [proposals, decisions] = new_topics();
        let existing = observed(3, [(PROPOSALS, Some(proposals)), (DECISIONS, Some(decisions))]);
        let known = (Some("id-of-p".to_owned()), Some("id-of-d".to_owned()));
        assert_eq!(id(sidecar_topics(&both(), &existing)), known);
        assert_eq!(sidecar_topics(&both(), &fetched(None)), (None, None));

        let (ingest, publish) = sidecar_topics(&both(), &existing);
        let mut group = resources::group::group("policy", &ConsensusGroupSpec::default(), None, "i:1", None);
        group.ingest = ingest;
        group.publish = publish;
        let mirrors = Some(Box::new(example_kafka()));
        let engine = Engine { order: Backend::Group("policy".into()), mirrors, ..example() };
        let written = render(
            &decree_crds::DecisionEngine::new("e", Default::default()),
            &engine,
            "cluster",
            Log::Group(Box::new(group)),
        );
        assert_eq!(written.kafka.as_ref().map(|kafka| kafka.topic.as_str()), Some(""));
        let secret =
            resources::secret::secret(&engine, &written, &crate::model::credentials::Data::new()).unwrap();
        let unqueried = Fetched { secret: Some(secret), ..fetched(None) };
        assert_eq!(id(sidecar_topics(&both(), &unqueried)), known);
        let other = GroupTopics { proposals: Some("other".into()), ..both() };
        assert_eq!(id(sidecar_topics(&other, &unqueried)), (None, known.1));
    }
}
