//! What to do about a reason under `decree dev`. The catalog's remedies are for a cluster.

use crate::render::finding::{self, details};

/// The reasons whose remedy in the catalog names nothing of a cluster.
const UNCHANGED: [&str; 15] = [
    "BacklogFull",
    "ErasureOverdue",
    "EventsRefused",
    "HandlerOverdue",
    "HookWarning",
    "LateCall",
    "LoopStopped",
    "Overloaded",
    "PreForkServer",
    "SeveralWorkers",
    "SnapshotFailed",
    "SnapshotRejected",
    "StateChanged",
    "StreamStopped",
    "Subscriptions",
];

pub(super) fn remedy(reason: &str) -> String {
    let step = match reason {
        _ if UNCHANGED.contains(&reason) => return finding::remedy(reason),
        "ApplicationUnreachable" | "WaitingForApplication" => {
            "Read the application's lines in the output of decree dev. It must listen on `$PORT`."
        }
        "Poisoned" => {
            "Fix the application and run decree dev again. Its output says whether `--skip` is possible."
        }
        "Diverged" | "Disputed" | "Withdrawn" | "WriteMissing" | "NotDeterministic" => {
            "Fix the cause that decree dev has printed. Then run `decree resync`, or start again with `--reset`."
        }
        "LogUnreachable" | "WaitingForGroup" | "CutOffFromLeader" => {
            "decree dev restarts a sidecar that has exited. If this lasts, look for a suspended process, or run it again."
        }
        "VolumeFull" | "VolumeNearlyFull" | "DataVolumeNearlyFull" | "DiskStalled" => {
            "Free some space on the disk of the state directory."
        }
        _ => "See the output of decree dev.",
    };
    format!("{step} {}", details(reason))
}

#[cfg(test)]
mod tests {
    use decree_operator::model::reasons;

    use super::*;

    #[test]
    fn no_advice_names_a_part_of_a_cluster() {
        assert!(UNCHANGED.iter().all(|reason| reasons::find(reason).is_some()));
        for reason in reasons::all() {
            let advice = remedy(reason.name).replace(&details(reason.name), "");
            for word in ["pod", "kubectl", "operator", "annotation", "condition", "port 7", "node", "volume"]
            {
                assert!(!advice.contains(word), "{}: {advice}", reason.name);
            }
        }
    }
}
