//! Some result is wrong, or one pod's state is not the others'.

use super::row::rows;

rows! {
    BareAgents []
        "Pods have the engine's label but no sidecar, so they receive no commands."
        "Put the label in the pod template, and delete those pods.";
    Disputed [CoveredBy("DecreeReplicasDiverged")]
        "The agent has differed from another, and no majority has confirmed it."
        "Delete the pod that is wrong, or resync from the one that is right.";
    Diverged [CoveredBy("DecreeReplicasDiverged")]
        "Agents of one class have different responses or states."
        "Run `decree explain` for the position, fix the cause, and delete the pods that are wrong.";
    HistoryMismatch [Final, CoveredBy("DecreeAgentHalted")]
        "The rebuilt application lacks an acknowledged write, so the agent has halted."
        "Roll the application back or make it deterministic, or accept the difference.";
    LateCall [Relayed, Warning, Final]
        "A command called a recorded upstream too late for the call to be recorded."
        "Make the handler wait for the call.";
    LimiterNotRestored [Relayed, Warning]
        "A restored pod accepted a command that had got 429."
        "Include the rate limiter's counters in snapshots, and reset the digests.";
    LogConflict [Relayed, SharedCondition]
        "A member has committed entries that the leader lacks, and may have their only copy."
        "Export its log with `decree export --pod` before you delete its volume.";
    NotDeterministic [Final, CoveredBy("DecreeReplicasDiverged")]
        "The rebuilt application responded differently than before."
        "Make it deterministic, or reset the digests if the change is intended.";
    NotInjected [CoveredBy("DecreeCopiesDiffer")]
        "The pod has the engine's label but no sidecar. The engine reports BareAgents."
        "Put the label in the pod template, and delete the pod.";
    StateChanged [CoveredBy("DecreeReplicasDiverged")]
        "The application's state changed although it received no command."
        "Look for a write by a read, a background job or a client that bypasses the sidecar.";
    UnreplicatedWrites [Relayed]
        "A write matched no rule, and a sidecar of 0.7.0 let it change only one pod."
        "Add a rule, delete the affected pods one at a time, and resend the requests.";
    Withdrawn [SharedCondition, CoveredBy("DecreeReplicasDiverged")]
        "The pod differs from another, and takes no requests while that one serves."
        "Repair the divergence. The pod then returns by itself.";
    WriteMissing [Relayed]
        "The application responded with 5xx to an acknowledged write, so this pod lacks it."
        "Fix the cause, and delete the pod.";
}
