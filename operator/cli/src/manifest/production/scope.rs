//! Everything that the checks of one engine can see.

use decree_crds::DecisionEngine;
use serde_json::{Value, json};

use super::class::Class;
use super::installation::Installation;
use super::policy::{Direction, NAMESPACE_NAME, Pods, is_policy, restricts};
use super::voters::Voters;
use crate::manifest::{GROUP, Object};

pub(super) struct Scope<'a> {
    pub(super) engine: &'a DecisionEngine,
    pub(super) namespace: &'a str,
    pub(super) classes: Vec<Class<'a>>,
    /// `None` if the engine names no group, or if that is not among the objects.
    pub(super) group: Option<&'a Object>,
    /// The group's dedicated voters, if it has or will get any.
    pub(super) voters: Option<Voters>,
    /// The objects that may be in the engine's namespace.
    pub(super) objects: Vec<&'a Object>,
    pub(super) installation: &'a Installation,
    all: &'a [Object],
}

impl<'a> Scope<'a> {
    pub(super) fn new(engine: &'a DecisionEngine, all: &'a [Object], installation: &'a Installation) -> Self {
        let kustomization = all.iter().find(|object| object.is_kustomization());
        let declared = engine
            .metadata
            .namespace
            .as_deref()
            .or(kustomization.and_then(|found| found.value["namespace"].as_str()));
        let objects: Vec<_> =
            all.iter().filter(|object| object.may_be_in(engine.metadata.namespace.as_deref())).collect();
        let classes: Vec<_> =
            engine.spec.agents.iter().map(|agent| Class::of(engine, agent, &objects)).collect();
        let mut workloads = classes.iter().flat_map(|class| class.workloads.iter().copied());
        let namespace = declared.or(workloads.find_map(Object::namespace)).unwrap_or("default");
        let group = engine.spec.consensus_group.as_ref().and_then(|reference| {
            objects.iter().copied().find(|object| object.kind() == GROUP && object.name() == reference.name)
        });
        let voters = group.and_then(|group| Voters::of(&engine.spec, &group.value, &classes));
        Self { engine, namespace, classes, group, voters, objects, installation, all }
    }

    pub(super) fn find(&self, kind: &str, name: &str) -> Option<&'a Object> {
        self.objects.iter().copied().find(|object| object.kind() == kind && object.name() == name)
    }

    /// The user's NetworkPolicies that restrict these pods.
    pub(super) fn policies(&self, pods: &Pods, direction: Direction) -> Vec<&'a Object> {
        let applies = |object: &&Object| {
            object.namespace().unwrap_or(self.namespace) == pods.namespace
                && restricts(object, direction, &pods.labels)
        };
        self.all.iter().filter(applies).collect()
    }

    /// The user's NetworkPolicies for this direction, in every namespace.
    pub(super) fn all_policies(&self, direction: Direction) -> Vec<&'a Object> {
        self.all.iter().filter(|object| is_policy(object, direction)).collect()
    }

    /// Without its Namespace object, a namespace counts as having only the label with its name.
    pub(super) fn namespace_labels(&self, name: &str) -> Value {
        let object = self.all.iter().find(|object| object.kind() == "Namespace" && object.name() == name);
        let declared =
            object.map(|object| &object.value["metadata"]["labels"]).filter(|labels| labels.is_object());
        let mut labels = declared.cloned().unwrap_or_else(|| json!({}));
        labels[NAMESPACE_NAME] = name.into();
        labels
    }
}
