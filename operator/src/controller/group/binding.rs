//! Selects the single engine that a group is bound to.

use std::sync::Arc;

use decree_crds::DecisionEngine;
use decree_crds::group::status::EngineStatus;
use kube::ResourceExt;

/// The name of the group that an engine references.
pub fn group_of(engine: &DecisionEngine) -> Option<&str> {
    engine.spec.consensus_group.as_ref().map(|group| group.name.as_str())
}

/// Selects the group's engine among those that reference it. In order of preference:
///
/// 1. The engine that the group is already bound to.
/// 2. A re-created engine with the same name.
/// 3. The oldest engine, unless the group is bound and has `started`.
///
/// A log belongs to one engine permanently. If that engine is briefly absent, its pods keep running, and
/// another engine's pods must not replace them.
pub(crate) fn select_engine(
    bound: Option<&EngineStatus>,
    started: bool,
    candidates: &[Arc<DecisionEngine>],
) -> Option<EngineStatus> {
    let uid = |engine: &DecisionEngine| engine.uid().unwrap_or_default();
    let status = |engine: &Arc<DecisionEngine>| EngineStatus { name: engine.name_any(), uid: uid(engine) };
    let is_bound = |engine: &&Arc<DecisionEngine>| bound.is_some_and(|bound| bound.uid == uid(engine));
    let is_recreated =
        |engine: &&Arc<DecisionEngine>| bound.is_some_and(|bound| bound.name == engine.name_any());
    let oldest = || {
        if started && bound.is_some() {
            return None;
        }
        candidates.iter().min_by_key(|engine| {
            let created = engine.metadata.creation_timestamp.as_ref().map(|time| time.0);
            (created.is_none(), created, engine.name_any())
        })
    };
    candidates
        .iter()
        .find(is_bound)
        .or_else(|| candidates.iter().find(is_recreated))
        .or_else(oldest)
        .map(status)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn engine(name: &str, uid: &str, second: u32) -> Arc<DecisionEngine> {
        let engine = json!({
            "apiVersion": "decree.dev/v1alpha1", "kind": "DecisionEngine",
            "metadata": {"name": name, "uid": uid, "creationTimestamp": format!("2026-01-01T00:00:{second:02}Z")},
            "spec": {"kafka": {"bootstrapServers": ["a:1"]}, "consensusGroup": {"name": "g"}, "agents": []},
        });
        Arc::new(serde_json::from_value(engine).unwrap())
    }

    fn bound(name: &str, uid: &str) -> EngineStatus {
        EngineStatus { name: name.into(), uid: uid.into() }
    }

    #[test]
    fn the_oldest_engine_is_selected_and_an_existing_binding_is_kept() {
        let old = engine("b", "1", 1);
        let new = engine("a", "2", 2);
        let all = [new.clone(), old.clone()];
        assert_eq!(group_of(&old), Some("g"));
        assert_eq!(select_engine(None, false, &[]), None);
        assert_eq!(select_engine(None, false, &all), Some(bound("b", "1")));
        assert_eq!(select_engine(Some(&bound("a", "2")), true, &all), Some(bound("a", "2")));
        let remaining = [new];
        assert_eq!(
            select_engine(Some(&bound("b", "1")), false, &remaining),
            Some(bound("a", "2")),
            "the bound engine is gone"
        );
        assert_eq!(
            select_engine(Some(&bound("b", "1")), true, &remaining),
            None,
            "the log belongs to the bound engine"
        );
    }

    #[test]
    fn a_recreated_engine_keeps_its_group() {
        let all = [engine("a", "2", 1), engine("b", "3", 9)];
        assert_eq!(select_engine(Some(&bound("b", "1")), true, &all), Some(bound("b", "3")));
    }
}
