//! Determines the Kafka ACLs that agents need on the engine's existing topics. No I/O.

use decree_kafka::Right;

use crate::controller::cache::acls::AclCheck;
use crate::controller::engine::mirror::GroupTopics;
use crate::controller::engine::observed::Fetched;
use crate::model::spec::{Backend, Engine};

/// The ACL check to run with the agents' credentials, or `None` if there is nothing to check yet.
pub(crate) fn acl_check(engine: &Engine, group: &GroupTopics, fetched: &Fetched) -> Option<AclCheck> {
    let connection = fetched.credentials.agents.clone()?;
    let Some(Ok(topics)) = &fetched.topics else { return None };
    let exists = |topic: &String| matches!(topics.mirrored.get(topic), Some(Some(_)));
    let mut needs = Vec::new();
    match &engine.order {
        Backend::Kafka(kafka) => {
            let log = topics.log.as_ref();
            let heartbeats = topics.heartbeats.as_ref();
            needs.extend(log.map(|_| (kafka.topic.clone(), vec![Right::Read, Right::Write])));
            needs.extend(heartbeats.map(|_| (kafka.heartbeats.clone(), vec![Right::Write])));
        }
        Backend::Pulsar(_) => return None,
        Backend::Group(_) => {
            let proposals = group.proposals.iter().map(|topic| (topic, vec![Right::Read]));
            let decisions = group.decisions.iter().map(|(topic, _)| (topic, vec![Right::Read, Right::Write]));
            let existing = proposals.chain(decisions).filter(|(topic, _)| exists(topic));
            needs.extend(existing.map(|(topic, rights)| (topic.clone(), rights)));
        }
    }
    if let Some(events) = &engine.features.events {
        let all = [
            (events.topic.clone(), vec![Right::Write]),
            (events.cursors_topic(), vec![Right::Read, Right::Write]),
        ];
        needs.extend(all.into_iter().filter(|(topic, _)| exists(topic)));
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

    fn needs(check: Option<AclCheck>) -> Vec<(String, Vec<Right>)> {
        check.map(|check| check.needs).unwrap_or_default()
    }

    #[test]
    fn agents_need_acls_on_the_log_and_heartbeats_topics_once_they_exist() {
        let first = Fetched { refusal: Some(Error::Unauthorized("READ".into())), ..with_agents(None) };
        let first = plan(&example(), &first);
        assert_eq!((first.rights, first.alerts[0].reason), (None, "KafkaUnauthorized"));
        assert!(first.problems.is_empty(), "a failed check does not block provisioning");
        let existing = plan(&example(), &with_agents(Some(Ok(provisioned())))).rights;
        let log = ("decree.shop.policy".to_owned(), vec![Right::Read, Right::Write]);
        assert_eq!(needs(existing), [log, ("decree.shop.policy.heartbeats".to_owned(), vec![Right::Write])]);
        let anonymous = plan(&example(), &fetched(Some(Ok(provisioned())))).rights;
        assert_eq!(anonymous, None, "there are no credentials to check");
    }

    #[test]
    fn agents_of_a_group_need_acls_on_its_existing_topics() {
        let decisions = Some(("d".to_owned(), Guarantee::ExactlyOnce));
        let group = GroupTopics { proposals: Some("p".to_owned()), decisions, decided: true };
        let engine = Engine { order: Backend::Group("policy".into()), ..example() };
        let topic = provisioned().heartbeats;
        let mirrored = [("p".to_owned(), topic), ("d".to_owned(), None)].into();
        let topics = ObservedTopics { log: None, heartbeats: None, mirrored, ..provisioned() };
        let check = acl_check(&engine, &group, &with_agents(Some(Ok(topics))));
        assert_eq!(
            needs(check),
            [("p".to_owned(), vec![Right::Read])],
            "the decisions topic does not exist yet"
        );
    }
}
