//! An in-memory implementation of [`Topics`] with fault injection, for tests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use decree_kafka::Right;
use decree_wire::settings::Settings;
use parking_lot::{Mutex, MutexGuard};

use super::{Config, Error, NewTopic, Scan, Topic, Topics};

/// A fake Kafka cluster.
#[derive(Debug, Default)]
pub(crate) struct MemoryTopics {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    created: u64,
    unavailable: bool,
    drops_responses: bool,
    topics: BTreeMap<String, (Topic, Vec<Option<Settings>>)>,
    /// The first retained position of each trimmed topic, by topic ID.
    starts: BTreeMap<String, u64>,
    /// Denied operations, by topic.
    forbidden: BTreeSet<(String, Right)>,
    /// For each consumer group, the topic it committed an offset in and whether it has members.
    groups: BTreeMap<String, (String, bool)>,
    /// Unsupported topic settings, and whether each is refused instead of ignored.
    unsupported: BTreeMap<String, bool>,
}

impl State {
    fn supported(&self, mut config: Config) -> Result<Config, Error> {
        if let Some(key) = config.keys().find(|key| self.unsupported.get(*key) == Some(&true)) {
            return Err(Error::Invalid(format!("{key} is not allowed")));
        }
        config.retain(|key, _| !self.unsupported.contains_key(key));
        Ok(config)
    }
}

impl MemoryTopics {
    /// Starts or ends a simulated outage.
    pub(crate) fn set_unavailable(&self, unavailable: bool) {
        self.state.lock().unavailable = unavailable;
    }

    /// While set, creating a topic succeeds but its response is lost.
    pub(crate) fn set_drops_create_responses(&self, drops_responses: bool) {
        self.state.lock().drops_responses = drops_responses;
    }

    /// Denies or allows `right` on a topic.
    pub(crate) fn set_forbidden(&self, name: &str, right: Right, forbidden: bool) {
        let mut state = self.state.lock();
        let right = (name.to_owned(), right);
        _ = if forbidden { state.forbidden.insert(right) } else { state.forbidden.remove(&right) };
    }

    /// Makes the cluster refuse a topic setting, or accept and ignore it.
    pub(crate) fn set_unsupported(&self, key: &str, is_refused: bool) {
        self.state.lock().unsupported.insert(key.to_owned(), is_refused);
    }

    /// Appends a command, as an external producer would.
    pub(crate) fn append_command(&self, name: &str) {
        if let Some((_, records)) = self.state.lock().topics.get_mut(name) {
            records.push(None);
        }
    }

    /// Commits an offset for `group` in `topic`. `member` is whether the group has members.
    pub(crate) fn commit(&self, group: &str, topic: &str, member: bool) {
        self.state.lock().groups.insert(group.to_owned(), (topic.to_owned(), member));
    }

    fn available_state(&self) -> Result<MutexGuard<'_, State>, Error> {
        let state = self.state.lock();
        if state.unavailable {
            Err(Error::Unreachable("the in-memory cluster is unavailable".into()))
        } else {
            Ok(state)
        }
    }
}

fn topic_mut<'a>(state: &'a mut State, name: &str) -> Result<&'a mut (Topic, Vec<Option<Settings>>), Error> {
    state.topics.get_mut(name).ok_or_else(|| Error::Missing(name.to_owned()))
}

#[async_trait]
impl Topics for MemoryTopics {
    async fn brokers(&self) -> Result<usize, Error> {
        self.available_state().map(|_| 3)
    }

    async fn topic(&self, name: &str) -> Result<Option<Topic>, Error> {
        Ok(self.available_state()?.topics.get(name).map(|(topic, _)| topic.clone()))
    }

    async fn create(&self, name: &str, topic: &NewTopic) -> Result<Topic, Error> {
        let mut state = self.available_state()?;
        if state.topics.contains_key(name) {
            return Err(Error::Exists(name.to_owned()));
        }
        let replication = topic.replication;
        let config = state.supported(topic.config.clone())?;
        state.created += 1;
        let id = format!("id-{}", state.created);
        let topic = Topic { id, partitions: 1, replication, config: config.into() };
        state.topics.insert(name.to_owned(), (topic.clone(), Vec::new()));
        if state.drops_responses {
            Err(Error::Unreachable(format!("create topic {name}: no response")))
        } else {
            Ok(topic)
        }
    }

    async fn set_config(&self, name: &str, entries: &BTreeMap<String, String>) -> Result<(), Error> {
        let mut state = self.available_state()?;
        let entries = state.supported(entries.clone())?;
        let (topic, _) = topic_mut(&mut state, name)?;
        Arc::make_mut(&mut topic.config).extend(entries);
        Ok(())
    }

    async fn may(&self, name: &str, rights: &[Right]) -> Result<(), Error> {
        let mut state = self.available_state()?;
        topic_mut(&mut state, name)?;
        match rights.iter().find(|right| state.forbidden.contains(&(name.to_owned(), **right))) {
            Some(right) => Err(Error::Unauthorized(format!("{right} on topic {name} is not allowed"))),
            None => Ok(()),
        }
    }

    async fn start(&self, name: &str) -> Result<u64, Error> {
        let mut state = self.available_state()?;
        let id = topic_mut(&mut state, name)?.0.id.clone();
        Ok(state.starts.get(&id).copied().unwrap_or(0))
    }

    async fn trim(&self, name: &str, id: &str, before: u64) -> Result<(), Error> {
        let mut state = self.available_state()?;
        let (topic, records) = topic_mut(&mut state, name)?;
        if topic.id != id {
            return Err(Error::Replaced(name.to_owned()));
        }
        let deleted = usize::try_from(before).ok().and_then(|before| records.get_mut(..before));
        deleted.ok_or_else(|| Error::Failed(format!("{before} is past the end of topic {name}")))?.fill(None);
        let start = state.starts.entry(id.to_owned()).or_default();
        *start = before.max(*start);
        Ok(())
    }

    async fn delete(&self, name: &str, id: Option<&str>) -> Result<(), Error> {
        let mut state = self.available_state()?;
        match state.topics.get(name) {
            Some((topic, _)) if id.is_some_and(|id| topic.id != id) => Err(Error::Replaced(name.to_owned())),
            Some(_) | None => {
                state.topics.remove(name);
                Ok(())
            }
        }
    }

    async fn scan(&self, name: &str, id: &str, from: Option<u64>) -> Result<Scan, Error> {
        let mut state = self.available_state()?;
        let (topic, records) = topic_mut(&mut state, name)?;
        if topic.id != id {
            return Err(Error::Replaced(name.to_owned()));
        }
        let from = from.unwrap_or(0);
        let mut entries = (0_u64..).zip(records.iter()).filter(|(at, _)| *at >= from);
        let found = entries.find_map(|(at, entry)| Some((at, entry.as_ref()?)));
        Ok(match found {
            Some((position, settings)) => Scan::Settings { position, settings: Box::new(settings.clone()) },
            None => Scan::None { next: u64::try_from(records.len()).unwrap_or(u64::MAX) },
        })
    }

    async fn append_settings(&self, name: &str, settings: &Settings) -> Result<(), Error> {
        let mut state = self.available_state()?;
        topic_mut(&mut state, name)?.1.push(Some(settings.clone()));
        Ok(())
    }

    async fn groups(&self, prefix: &str) -> Result<Vec<String>, Error> {
        let state = self.available_state()?;
        Ok(state.groups.keys().filter(|group| group.starts_with(prefix)).cloned().collect())
    }

    async fn committed(&self, groups: &[String], topic: &str) -> Result<Vec<String>, Error> {
        let state = self.available_state()?;
        let has_offset = |group: &&String| state.groups.get(*group).is_some_and(|(name, _)| name == topic);
        Ok(groups.iter().filter(has_offset).cloned().collect())
    }

    async fn delete_groups(&self, groups: &[String]) -> Result<(), Error> {
        self.available_state()?.groups.retain(|group, (_, member)| *member || !groups.contains(group));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::kafka::topics::conformance;

    #[tokio::test]
    async fn the_in_memory_cluster_passes_the_conformance_suite() {
        conformance::all(&MemoryTopics::default(), "suite").await;
    }

    #[tokio::test]
    async fn consumer_groups_with_members_are_not_deleted() {
        let topics = MemoryTopics::default();
        topics.commit("decree.a.b.gone", "t", false);
        topics.commit("decree.a.b.busy", "t", true);
        let groups = topics.groups("decree.a.b.").await.unwrap();
        assert_eq!(groups.len(), 2);
        topics.delete_groups(&groups).await.unwrap();
        assert_eq!(topics.groups("").await.unwrap(), ["decree.a.b.busy"]);
    }

    #[tokio::test]
    async fn a_recreated_topic_has_a_new_id() {
        let topics = MemoryTopics::default();
        let new = NewTopic { replication: 1, config: BTreeMap::new() };
        let first = topics.create("t", &new).await.unwrap();
        topics.append_command("t");
        assert_eq!(topics.scan("t", &first.id, None).await, Ok(Scan::None { next: 1 }));
        topics.delete("t", None).await.unwrap();
        assert_eq!(topics.topic("t").await, Ok(None));
        assert_ne!(topics.create("t", &new).await.unwrap().id, first.id);
        topics.set_unavailable(true);
        assert_eq!(topics.brokers().await.unwrap_err().reason(), "KafkaUnreachable");
    }
}
