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
    let (Events { topic }, cursors) = (events, events.cursors_topic());
    let of_log = [kafka.topic.as_str(), &kafka.heartbeats];
    let of_log = of_log.into_iter().filter(|_| matches!(engine.order, Backend::Kafka(_)));
    if let Some(taken) = of_log.chain(group.names()).find(|name| name == topic || *name == cursors) {
        let message = format!(
            "Topic {taken} is needed for events, but the engine has another use for it. Change {FIELD}."
        );
        steps.problems.push(Problem::person("TopicConflict", message));
        return steps;
    }
    if let Some(found) = steps.observed(kafka, fetched) {
        let (enforced, of_cursors) = (topic_config::enforced_events(kafka), topic_config::cursors(kafka));
        steps.topic(kafka, (topic, FIELD), (topic_config::events(kafka), &enforced), found);
        steps.topic(kafka, (&cursors, FIELD), (of_cursors.clone(), &of_cursors), found);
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
        let found = ObservedTopics { brokers: 3, start: 0, log: None, heartbeats: None, mirrored };
        steps(&engine, &GroupTopics::default(), &fetched(Some(Ok(found))))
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
    fn events_never_go_to_the_log() {
        let Steps { steps, problems, .. } = planned("decree.shop.policy");
        assert!(steps.is_empty() && problems[0].reason == "TopicConflict");
    }
}
