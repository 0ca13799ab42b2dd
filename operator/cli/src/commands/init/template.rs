//! Makes the workload's pods agents of the engine. A Deployment needs no other change.

use decree_crds::labels;
use serde_json::{Value, json};

use super::input::Input;
use crate::manifest::workload::is_spread;

/// `engine` is the engine's spec.
pub(super) fn convert(input: &mut Input, engine: &Value) {
    let template = &mut input.workload.value["spec"]["template"];
    template["metadata"]["labels"][labels::ENGINE] = json!(input.name);
    template["metadata"]["labels"][labels::CLASS] = engine["agents"][0]["class"].clone();

    let pod = &mut template["spec"];
    if !is_spread(pod) {
        // Not mandatory, because there may be more pods than nodes, and a volume can tie a pod to its node.
        let terms = ["kubernetes.io/hostname", "topology.kubernetes.io/zone"].map(|key| {
            let term =
                json!({"topologyKey": key, "labelSelector": {"matchLabels": {(labels::ENGINE): input.name}}});
            json!({"weight": 100, "podAffinityTerm": term})
        });
        pod["affinity"]["podAntiAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"] = json!(terms);
    }
}
