//! Finds the workloads of a class.

use decree_crds::engine::agents::Agent;
use decree_crds::{DecisionEngine, labels};
use kube::ResourceExt;
use serde_json::Value;

use crate::manifest::Object;
use crate::manifest::workload::{items, named, pod_labels, pod_spec};

pub(super) struct Class<'a> {
    pub(super) agent: &'a Agent,
    pub(super) workloads: Vec<&'a Object>,
}

impl<'a> Class<'a> {
    pub(super) fn of(engine: &DecisionEngine, agent: &'a Agent, objects: &[&'a Object]) -> Self {
        let all = &engine.spec.agents;
        let is_default =
            all.len() == 1 || all.iter().all(|other| other.starts_now() != (other.class == agent.class));
        let is_member = |object: &&Object| {
            let template_labels = pod_labels(object);
            ["Deployment", "StatefulSet"].contains(&object.kind())
                && template_labels[labels::ENGINE] == engine.name_any().as_str()
                && template_labels[labels::CLASS].as_str().map_or(is_default, |class| class == agent.class)
        };
        Self { agent, workloads: objects.iter().copied().filter(is_member).collect() }
    }

    /// The labels of a workload's pods after injection.
    pub(super) fn pod_labels(&self, workload: &Object) -> Value {
        let mut injected = pod_labels(workload).clone();
        injected[labels::CLASS] = self.agent.class.as_str().into();
        injected
    }

    /// The application's container, or null.
    pub(super) fn container<'w>(&self, workload: &'w Object) -> &'w Value {
        let containers = &pod_spec(workload)["containers"];
        let name = self.agent.app.container.as_deref();
        name.map_or(items(containers).first(), |name| named(containers, name)).unwrap_or(&Value::Null)
    }
}
