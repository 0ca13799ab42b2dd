//! States that are part of starting, stopping and changing, and the reasons of informational Events.

use super::row::rows;

rows! {
    Active []
        "No subscription needs attention.";
    AwaitingHandover []
        "The pod waits for a handover to its revision."
        "If this lasts, compare its revision with `status.rollouts[].wanted`.";
    Beginning []
        "The group is starting."
        "If this lasts, do what the message says.";
    Bound []
        "The group has its engine.";
    CatchingUp []
        "The agent is receiving or replaying the log."
        "If its position does not advance, check port 7073 between the pods.";
    CaughtUp []
        "The member has the log, so its pod may become ready.";
    ChangeSettled []
        "An interrupted membership change was completed.";
    Changing [Warning, WithoutPods]
        "The group's membership is changing."
        "If this lasts, look for a member that is catching up.";
    CommandSkipped []
        "A command was skipped, and no agent will apply it.";
    Draining []
        "The pod is shutting down."
        "Use another pod.";
    GenesisDecided []
        "The operator chose the group's next incarnation.";
    GroupBegun []
        "The group started an incarnation.";
    HandoverAborted []
        "A handover was aborted."
        "Look up HandoverFailed.";
    HandoverCompleted []
        "A new revision has taken over.";
    HandoverStarted []
        "A handover has begun.";
    ImportPending [Relayed, Warning, WhileRestoring]
        "The engine waits for its import."
        "Run the command in the message, or wait for the download.";
    Joining []
        "The operator has not added the member yet."
        "If this lasts, read the group's conditions.";
    LeaderHandedOver []
        "The leader transferred its leadership.";
    Led []
        "The group has a leader and a quorum.";
    MemberAdded []
        "A member joined the group.";
    MemberDemoted []
        "A voter became a learner.";
    MemberHeld []
        "A member was stopped for a recovery.";
    MemberPromoted []
        "A learner became a voter.";
    MemberRemoved []
        "A member left the group.";
    MemberRenewed []
        "A member discards its old log to rejoin after a recovery.";
    Paced []
        "Snapshots or state checks are further apart than configured, to keep pauses short.";
    Processor []
        "The agent reports its processor, which helps to explain a divergence.";
    Promoting []
        "The member waits for a change of voters."
        "If this lasts, look for SnapshotFailed.";
    Provisioned []
        "The engine's log, sidecar configuration and Services exist.";
    Provisioning []
        "The operator is creating or scanning the log."
        "If this lasts, read the operator's log.";
    Quorum []
        "This condition says whether the group can order commands."
        "If it is false, look up its reason.";
    ReadOnly []
        "The engine refuses writes, as `spec.readOnly` says."
        "To accept writes again, set that field to false.";
    ReadOnlyPending []
        "Some agents have not confirmed `spec.readOnly` yet."
        "If this lasts, read the engine's other conditions.";
    Ready []
        "This condition says whether the operator has provisioned the object."
        "If it is false, look up its reason.";
    Rebuilding []
        "The application restarted, and is rebuilt from the log."
        "If this is frequent, `kubectl describe pod` shows why it restarts.";
    Reconciling []
        "The operator is working or retrying."
        "If this lasts, look up the condition's reason.";
    Recovering []
        "The group is starting a new incarnation after a lost quorum."
        "If this lasts, do what the message says.";
    Restoring [WhileRestoring]
        "The agent is restoring a snapshot or the group's log."
        "If this lasts, read the sidecar's log.";
    Resynced []
        "A class has taken the state of one pod.";
    Retired []
        "The pod forwards requests to an active pod."
        "If they fail, check that one is ready.";
    ScaledToZero []
        "The group has no pods, and resumes when it gets some."
        "Scale the workload up when you need the engine.";
    SettingsAppended []
        "The operator appended new settings to the log.";
    SnapshotsMoved []
        "The previous buckets are no longer needed.";
    Starting []
        "The sidecar is opening its replica."
        "If this lasts, read its log.";
    Stopping []
        "The sidecar stopped while a request was waiting."
        "Retry with the same ID.";
    TopicConfigReverted []
        "The operator restored the topic's settings."
        "If this repeats, find out what changes them.";
    TopicCreated []
        "The operator created a topic.";
    TopicDeleted []
        "The operator deleted a topic.";
    TopicTrimmed []
        "The operator trimmed the log behind the snapshots.";
    VoterReplaced []
        "The operator replaces a dedicated voter, after a change of its settings or the loss of its volume.";
    WaitingForApplication []
        "The application has not started yet."
        "If this lasts, check its container.";
    WaitingForDocument []
        "The sidecar has no valid configuration yet."
        "Allow two minutes for the kubelet to refresh it.";
    WaitingForGroup []
        "The agent is not a member of its group yet."
        "If this lasts, read the group's conditions.";
    WaitingForLog []
        "The log's end is not known yet."
        "If this lasts, look up LogUnreachable.";
    WaitingForRecovery []
        "The agent must rejoin after a recovery."
        "Check that the operator runs, and that the group has a leader.";
    WaitingForSettings []
        "The operator has not appended the settings for this class yet."
        "If this lasts, read the engine's conditions.";
    WaitingForTopic []
        "The operator has not reported the topic's ID yet."
        "If this lasts, read the engine's conditions.";
    WritesStopped []
        "The pod obeys `spec.readOnly`.";
}
