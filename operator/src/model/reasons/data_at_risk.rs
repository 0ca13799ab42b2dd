//! The next failure could lose something, or stop the engine.

use super::row::rows;

rows! {
    ArchiveStalled [Relayed]
        "The leader cannot update the log's copy in the bucket."
        "Restore the access to the bucket, and do not scale to zero meanwhile.";
    BelowVoters [Warning]
        "Fewer voters are healthy than `spec.voters`."
        "Outside a rollout, fix the unavailable pods or scale up.";
    CertificateExpiring []
        "A standalone member's certificate expires soon."
        "Replace its files.";
    DataVolumeNearlyFull [Relayed, Warning]
        "The application's `snapshot.volume` has little free space."
        "Expand the volume.";
    ErasureOverdue [Relayed, SharedCondition, Warning]
        "Deleted data may still be stored, although `snapshots.eraseAfter` has passed."
        "Remove the cause that the message names. The erasure then finishes by itself.";
    HeartbeatsUnheard []
        "The operator cannot read heartbeats, so it sees no lag, halts or divergence."
        "Grant it `READ` on the heartbeats topic.";
    LogDamaged [Relayed, SharedCondition]
        "Part of a member's Raft log fails its checksum or is missing."
        "Keep the other members running, so that it can rejoin, and check its disk.";
    LogEphemeral [Warning]
        "The Raft log is deleted with the pods."
        "Remove `spec.storage.ephemeral`, or let the move to dedicated voters finish.";
    LogTimeAhead [Relayed]
        "Log time is ahead of the agent's clock, so schedules and expiry may stand still."
        "Correct the clocks. Wait for that time, or restore a position before the jump.";
    LogTrimmed []
        "The log's start was deleted, and no usable snapshot replaces it."
        "Restart no agent. Restore the snapshots, or export the data from a running application.";
    MembersRefused [SharedCondition]
        "A standalone group's new list names none of its voters."
        "Stop the new members, and add them to the old list first.";
    SingleCopy [SharedCondition, Warning]
        "A topic acknowledges a write that only one broker or bookie has. A new log does not start on it."
        "Raise its replicas or its ack quorum, or ask for one copy in the engine.";
    SnapshotArchived [Relayed, SharedCondition, Warning, StopsBacktest]
        "The bucket has moved a snapshot's file to an archive storage class, such as Glacier."
        "Exclude the engine's objects from that lifecycle rule. The agents take new snapshots.";
    SnapshotDamaged [Relayed, Warning, StopsBacktest]
        "A snapshot's file does not match its checksum."
        "Check the storage. The agents take a new snapshot.";
    SnapshotFailed [Relayed, StopsBacktest, CoveredBy("DecreeSnapshotsFailing")]
        "An agent could not take, copy or restore a snapshot."
        "Fix the cause that the message names.";
    SnapshotRejected [Relayed, Warning, Final]
        "An application that was restored from a snapshot failed the check of its state."
        "Check that the snapshot's source covers the whole state.";
    SnapshotsRetained [Warning]
        "`spec.snapshots` was removed, but new pods may still need the snapshots."
        "Put it and `agents[].snapshot` back.";
    SnapshotStoreUnavailable [Relayed]
        "The agents cannot read or write the snapshots."
        "Check the bucket in `spec.snapshots` and its credentials, and restart no pod meanwhile.";
    StaleDisk [Relayed]
        "A member lacks entries that it acknowledged, so it neither serves nor votes."
        "Keep the other members running, so that it can rejoin.";
    StateCheckFailed [Relayed, Warning]
        "The request for `app.stateCheck` failed, which can stop snapshots and handovers."
        "Make that path return 200 within `app.overdueAfter`.";
    VolumeNearlyFull [OnGroup, Warning, CoveredBy("DecreeLogVolumeFilling")]
        "The Raft log is running out of space."
        "Turn on or repair snapshots, or enlarge the volume.";
    VotersBlocked [SharedCondition, Warning]
        "A dedicated voter of a running group cannot start, take over or get a larger volume."
        "Fix the cause that the message names.";
    VotersMissing []
        "A listed member of a standalone group does not respond or vote."
        "Start it, or correct `members`.";
    VotersUnlisted []
        "A voter of a standalone group is not in `members`, but still counts toward the quorum."
        "Stop it, and give all members the same list.";
}
