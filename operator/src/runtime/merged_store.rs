//! Fills one reflector store from the watches of several namespaces.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kube::runtime::reflector::store::Writer;
use kube::runtime::watcher::Event;
use kube::{Resource, ResourceExt};

/// A store writer for which a new list replaces the objects of only one namespace. kube's own replaces them all.
///
/// The store becomes ready once every namespace has been listed.
pub(super) struct MergedWriter<K: Resource<DynamicType = ()> + Clone + 'static> {
    writer: Writer<K>,
    unsynced: BTreeSet<String>,
    /// The lists in progress, by namespace and then by name.
    lists: BTreeMap<String, BTreeMap<String, K>>,
}

impl<K: Resource<DynamicType = ()> + Clone + 'static> MergedWriter<K> {
    pub(super) fn new(writer: Writer<K>, namespaces: BTreeSet<String>) -> Self {
        let mut merged = Self { writer, unsynced: namespaces, lists: BTreeMap::new() };
        merged.mark_ready_if_synced();
        merged
    }

    /// Applies an event from the watch of `namespace`. Returns the changes that it made to the store.
    pub(super) fn apply(&mut self, namespace: &str, event: Event<K>) -> Vec<Event<K>> {
        let ends_list = matches!(event, Event::InitDone);
        let changes = match event {
            Event::Init => {
                self.lists.remove(namespace);
                Vec::new()
            }
            Event::InitApply(object) => {
                self.lists.entry(namespace.to_owned()).or_default().insert(object.name_any(), object);
                Vec::new()
            }
            Event::InitDone => {
                let listed = self.lists.remove(namespace).unwrap_or_default();
                let deleted = self.writer.as_reader().state_filter(|object| {
                    object.meta().namespace.as_deref() == Some(namespace)
                        && !listed.contains_key(&object.name_any())
                });
                let deleted = deleted.into_iter().map(Arc::unwrap_or_clone).map(Event::Delete);
                listed.into_values().map(Event::Apply).chain(deleted).collect()
            }
            change @ (Event::Apply(_) | Event::Delete(_)) => vec![change],
        };
        for change in &changes {
            self.writer.apply_watcher_event(change);
        }
        if ends_list && self.unsynced.remove(namespace) {
            self.mark_ready_if_synced();
        }
        changes
    }

    /// Only the end of a list makes a store ready, so this lists the store's own content.
    fn mark_ready_if_synced(&mut self) {
        if self.unsynced.is_empty() {
            for object in self.writer.as_reader().state() {
                self.writer.apply_watcher_event(&Event::InitApply(Arc::unwrap_or_clone(object)));
            }
            self.writer.apply_watcher_event(&Event::InitDone);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use k8s_openapi::api::core::v1::Pod;
    use kube::runtime::reflector::{self, Store};
    use serde_json::json;

    use super::*;

    fn pod(namespace: &str, name: &str) -> Pod {
        serde_json::from_value(json!({"metadata": {"namespace": namespace, "name": name}})).unwrap()
    }

    fn start_list(writer: &mut MergedWriter<Pod>, namespace: &str, name: &str) {
        assert!(writer.apply(namespace, Event::Init).is_empty());
        assert!(writer.apply(namespace, Event::InitApply(pod(namespace, name))).is_empty());
    }

    fn names(store: &Store<Pod>) -> Vec<String> {
        let mut names: Vec<_> = store.state().iter().map(|pod| pod.name_any()).collect();
        names.sort();
        names
    }

    fn is_ready(store: &Store<Pod>) -> bool {
        matches!(store.wait_until_ready().now_or_never(), Some(Ok(())))
    }

    #[test]
    fn the_store_waits_for_every_namespace_and_a_new_list_replaces_only_its_own() {
        let (store, writer) = reflector::store::<Pod>();
        let mut writer = MergedWriter::new(writer, ["a".to_owned(), "b".to_owned()].into());
        start_list(&mut writer, "a", "a1");
        start_list(&mut writer, "b", "b1");
        writer.apply("a", Event::InitDone);
        writer.apply("a", Event::Apply(pod("a", "a2")));
        writer.apply("a", Event::Delete(pod("a", "a1")));
        assert!(!is_ready(&store));
        writer.apply("b", Event::InitDone);
        assert!(is_ready(&store));

        start_list(&mut writer, "a", "interrupted");
        start_list(&mut writer, "a", "a3");
        assert_eq!(names(&store), ["a2", "b1"]);
        let changes: Vec<_> = writer.apply("a", Event::InitDone).iter().map(ToString::to_string).collect();
        assert_eq!(changes, ["Apply(a3)", "Delete(a2)"]);
        assert_eq!(names(&store), ["a3", "b1"]);
    }

    #[test]
    fn a_store_without_namespaces_is_ready() {
        let (store, writer) = reflector::store::<Pod>();
        let _writer = MergedWriter::new(writer, BTreeSet::new());
        assert!(is_ready(&store));
    }
}
