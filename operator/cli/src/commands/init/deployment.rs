//! The notes for a Deployment that stays one. Its pods do not vote, so any count, strategy and budget is safe.

use decree_crds::labels;
use serde_json::Value;

use super::input::Input;
use crate::manifest::Object;
use crate::manifest::workload::{pod_labels, rollout_of};

/// Call this before the pod template has the engine's labels. `engine` is the engine's spec.
pub(super) fn advise(input: &Input, engine: &Value, notes: &mut Vec<String>) {
    let workload = &input.workload;
    if pod_labels(workload)[labels::ENGINE].is_null() {
        let advice = if engine["import"].is_object() {
            "Export their data first"
        } else {
            "To keep their data, run this again with --adopt, which you cannot add later"
        };
        notes.push(format!(
            "If {} already runs, new and empty pods replace its pods. {advice}. See docs/how-to/adopt.md.",
            workload.label()
        ));
    }
    let others: Vec<&Object> = input.others.iter().collect();
    if let Some(rollout) = rollout_of(workload, &others)
        && hands_over(&engine["agents"][0])
    {
        notes.push(format!(
            "{} runs the pods, so you must name their revisions for a handover. See \
             docs/how-to/rollouts.md#choose-the-moment-yourself.",
            rollout.label()
        ));
    }
}

fn hands_over(class: &Value) -> bool {
    class["snapshot"].is_object() && class["rollout"]["strategy"] != "Replay"
}
