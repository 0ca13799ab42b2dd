//! Plans the events topic and its cursors topic. No I/O.

use decree_wire::document::features::Events;

use super::mirror::Steps;
use crate::backend::kafka::topic_config;
use crate::controller::engine::mirror::GroupTopics;
use crate::controller::engine::observed::Fetched;
use crate::model::conditions::Problem;
use crate::model::spec::{Backend, Engine};

const FIELD: &str = "spec.events.topic";

pub(crate) fn steps(engine: &Engine, group: &GroupTopics, fetched: &Fetched) -> Steps {
    let mut steps = Steps::default();
    let Some((kafka, events)) = engine.kafka().zip(engine.features.events.as_ref()) else { return steps };
    let Events { topic } = events;
    let cursors = events.cursors_topic();
    let mut other_topics: Vec<&str> = Vec::new();
    if matches!(engine.order, Backend::Kafka(_)) {
        other_topics.extend([kafka.topic.as_str(), kafka.heartbeats.as_str()]);
    }
    other_topics.extend(group.names());
    if let Some(taken) = other_topics.into_iter().find(|name| name == topic || *name == cursors) {
        let message = format!(
            "Topic {taken} is needed for events, but the engine has another use for it. Change {FIELD}."
        );
        steps.problems.push(Problem::needs_action("TopicConflict", message));
        return steps;
    }
    if let Some(topics) = steps.observed(kafka, fetched) {
        let enforced = topic_config::enforced_events(kafka);
        let cursors_config = topic_config::cursors(kafka);
        steps.topic(kafka, topic, FIELD, topic_config::events(kafka), &enforced, topics);
        steps.topic(kafka, &cursors, FIELD, cursors_config.clone(), &cursors_config, topics);
    }
    steps
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::cache::engines::ObservedTopics;
    use crate::controller::engine::plan::mirror::Step;
    use crate::controller::engine::plan::tests::fetched;
    use crate::model::spec::example;

    fn planned(topic: &str) -> Steps {
        let mut engine = example();
        engine.features.events = Some(Events { topic: topic.into() });
        let mirrored = [(topic.to_owned(), None), (format!("{topic}.cursors"), None)].into();
        let topics = ObservedTopics { brokers: 3, start: 0, log: None, heartbeats: None, mirrored };
        steps(&engine, &GroupTopics::default(), &fetched(Some(Ok(topics))))
    }

    #[test]
    fn both_topics_are_created_and_only_the_cursors_are_compacted() {
        let policy = |(name, step): (String, Step)| match step {
            Step::Make(topic) => format!("{name}: {}", topic.config["cleanup.policy"]),
            other => panic!("{other:?}"),
        };
        let policies: Vec<_> = planned("out").steps.into_iter().map(policy).collect();
        assert_eq!(policies, ["out: delete", "out.cursors: compact"]);
    }

    #[test]
    fn the_log_topic_cannot_be_the_events_topic() {
        let Steps { steps, problems, .. } = planned("decree.shop.policy");
        assert!(steps.is_empty() && problems[0].reason == "TopicConflict");
    }
}
