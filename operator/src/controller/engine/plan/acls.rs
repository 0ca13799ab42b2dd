//! Determines the Kafka ACLs that agents need on the engine's existing topics. No I/O.

use decree_kafka::Right;

use crate::controller::cache::acls::AclCheck;
use crate::controller::engine::mirror::GroupTopics;
use crate::controller::engine::observed::Fetched;
use crate::model::spec::{Backend, Engine};

/// The ACL check to run with the agents' credentials, or `None` if there is nothing to check yet.
#[must_use]
pub fn acl_check(engine: &Engine, mirror: &GroupTopics, fetched: &Fetched) -> Option<AclCheck> {
    let connection = fetched.credentials.agents.clone()?;
    let Some(Ok(found)) = &fetched.topics else { return None };
    let is_there = |topic: &String| matches!(found.mirrored.get(topic), Some(Some(_)));
    let mut needs = Vec::new();
    match &engine.order {
        Backend::Kafka(kafka) => {
            let (log, heartbeats) = (found.log.as_ref(), found.heartbeats.as_ref());
            needs.extend(log.map(|_| (kafka.topic.clone(), vec![Right::Read, Right::Write])));
            needs.extend(heartbeats.map(|_| (kafka.heartbeats.clone(), vec![Right::Write])));
        }
        Backend::Pulsar(_) => return None,
        Backend::Group(_) => {
            let proposals = mirror.proposals.iter().map(|topic| (topic, vec![Right::Read]));
            let decisions =
                mirror.decisions.iter().map(|(topic, _)| (topic, vec![Right::Read, Right::Write]));
            let those = proposals.chain(decisions).filter(|(topic, _)| is_there(topic));
            needs.extend(those.map(|(topic, rights)| (topic.clone(), rights)));
        }
    }
    if let Some(events) = &engine.features.events {
        let all = [
            (events.topic.clone(), vec![Right::Write]),
            (events.cursors_topic(), vec![Right::Read, Right::Write]),
        ];
        needs.extend(all.into_iter().filter(|(topic, _)| is_there(topic)));
    }
    (!needs.is_empty()).then_some(AclCheck { connection, needs })
}

#[cfg(test)]
mod tests {
    use decree_kafka::Connection;
    use decree_wire::document::group::Guarantee;

    use super::super::plan;
    use super::super::tests::{fetched, provisioned};
    use super::*;
    use crate::backend::kafka::topics::Error;
    use crate::controller::cache::engines::ObservedTopics;
    use crate::model::spec::example;

    fn with_agents(topics: Option<Result<ObservedTopics, Error>>) -> Fetched {
        let mut fetched = fetched(topics);
        fetched.credentials.agents = Some(Connection::plain(["a:1"], "agents"));
        fetched
    }

    fn needs(question: Option<AclCheck>) -> Vec<(String, Vec<Right>)> {
        question.map(|question| question.needs).unwrap_or_default()
    }

    #[test]
    fn agents_read_and_write_the_log_and_write_heartbeats_once_there_are_such() {
        let first = Fetched { refusal: Some(Error::Unauthorized("READ".into())), ..with_agents(None) };
        let first = plan(&example(), &first);
        assert_eq!((first.rights, first.alerts[0].reason), (None, "KafkaUnauthorized"));
        assert!(first.problems.is_empty(), "without agents it is provisioned all the same");
        let there = plan(&example(), &with_agents(Some(Ok(provisioned())))).rights;
        let log = ("decree.shop.policy".to_owned(), vec![Right::Read, Right::Write]);
        assert_eq!(needs(there), [log, ("decree.shop.policy.heartbeats".to_owned(), vec![Right::Write])]);
        let nobody = plan(&example(), &fetched(Some(Ok(provisioned())))).rights;
        assert_eq!(nobody, None, "with no credentials there is nobody to ask about");
    }

    #[test]
    fn of_a_group_they_use_what_feeds_and_mirrors_it() {
        let decisions = Some(("d".to_owned(), Guarantee::ExactlyOnce));
        let mirror = GroupTopics { proposals: Some("p".to_owned()), decisions, decided: true };
        let engine = Engine { order: Backend::Group("policy".into()), ..example() };
        let topic = provisioned().heartbeats;
        let mirrored = [("p".to_owned(), topic), ("d".to_owned(), None)].into();
        let found = ObservedTopics { log: None, heartbeats: None, mirrored, ..provisioned() };
        let asked = acl_check(&engine, &mirror, &with_agents(Some(Ok(found))));
        assert_eq!(needs(asked), [("p".to_owned(), vec![Right::Read])], "the other is not made yet");
    }
}
