//! The engine works, and something could be better.

use super::row::rows;

rows! {
    AcceptRefused [Warning]
        "The annotation `decree.dev/accept-replay` is not a log position."
        "Correct or remove it.";
    AdminCredentialsShared [Warning]
        "The agents have the credentials with which the operator manages topics."
        "Set separate `admin` credentials, and reduce the agents' permissions.";
    BrokerQuotaNotSet [Warning]
        "Only the sidecars enforce the quota."
        "Grant the operator's ACLs for client quotas.";
    Bypassed [Warning]
        "A Service reaches the application directly, so a write through it would change only one pod."
        "Target the port by name, or use `replicate.service`.";
    CallRefused [Relayed, SharedCondition, Warning, Final]
        "A command tried to reach a server in a way that cannot be recorded, so the hook refused the connection."
        "Send the effect from a subscription, or add the address to `app.deterministic.allowDirect`.";
    ClockSkew [Relayed, Warning]
        "A member's clock differs from the leader's by more than 5 seconds."
        "Synchronize the machines.";
    CodeChanged [Relayed, SharedCondition, Warning, Final]
        "A pod has other code than that which applied the earlier commands, so it waits instead of replaying them."
        "Undo the rollout, give the class a snapshot source, or accept the code.";
    CodeDiffers [SharedCondition, Warning]
        "The serving pods of a class have different code, so Decree cannot keep a release from replaying commands."
        "Finish the rollout, or list the difference in `rollout.ignore`.";
    ConcurrencyReduced [Relayed, SharedCondition, Warning]
        "A sidecar overlaps fewer commands than `concurrency`, because its memory or open file limit is too low."
        "Raise that limit and restart the pod, or lower `concurrency`.";
    ConditionalWritesUnsupported [Relayed, Warning]
        "The bucket's server does not enforce conditional writes, so the log cannot be sealed."
        "To scale to zero, use another server or persistent volumes.";
    CredentialsDropped [Relayed, Warning]
        "The application denied a request whose credentials the sidecar had removed."
        "If it needs them, add their header to `replicate.storeHeaders`.";
    Deleting [Warning]
        "The operator cannot delete the topics of a deleted engine."
        "Restore its access, or wait two minutes until it gives up.";
    DirectCall [Relayed, SharedCondition, Warning, Final]
        "A command calls a service without the sidecar, so every replica and every replay repeats the call."
        "Use the newest generator, or accept the address with `app.deterministic.allowDirect`.";
    DocumentRefused []
        "The sidecar refused a new configuration, and keeps its last valid one."
        "Restart the pod if its sidecar is outdated.";
    DrainsBlocked [Warning]
        "The group has too few pods for a node drain to evict one."
        "Run at least three, or remove `spec.storage.ephemeral`.";
    DurabilityFixed [Warning]
        "A started group ignores a change of `spec.durability`."
        "Revert the field, or create a new engine and group.";
    EnrichSkipped [Warning]
        "A subscription's events can reach a rule with `enrich`, and are never enriched."
        "Use recorded calls, or give their path a rule without `enrich`.";
    Evicted []
        "Decree evicted the pod to rebuild its application."
        "If this is frequent, look for crashes of the application.";
    GeneratorOutdated [Warning]
        "A class has a generator with predictable random values, or one that lacks a feature which the class uses."
        "Switch to a current generator, and rotate signing keys.";
    GeneratorPinned [SharedCondition, Warning]
        "A class names a generator that is not the newest, so it lacks later fixes."
        "Remove `app.deterministic.generator`.";
    GroupsNotDeleted []
        "Former pods' consumer groups remain until they expire."
        "Grant the operator's ACLs for consumer groups.";
    HandlerOverdue [Relayed, Warning, Final]
        "A handler kept running for longer than `app.overdueAfter` after its response."
        "Raise that limit if the handler changes the state. Otherwise detach its route.";
    HandoverFailed [Warning, Final]
        "The last handover was aborted, and the previous revision keeps serving."
        "Fix the cause that the message names, or undo the rollout.";
    HookWarning [Relayed, Warning, Final]
        "The hook found code that it cannot make deterministic, or that slows the class down."
        "Change the code that the message names.";
    IsolationMissing [Warning]
        "A policy of yours may select the agents, so `isolate` creates none."
        "Make yours block the application's port, and turn `isolate` off.";
    LogTrimFailed []
        "The operator cannot trim the log topic."
        "Grant it `DELETE` on the topic, or turn off `trimLog`.";
    NotChecked []
        "`decree check` could not run one of its checks."
        "Get the permission that the message names, or check the connection.";
    NotNamed []
        "No engine references this group."
        "Delete the group, or apply its engine.";
    NotReconciled []
        "The engine's conditions describe an earlier spec."
        "If this lasts, check that the operator runs and watches this namespace.";
    OtherDisruptionBudget [Warning]
        "Your own PodDisruptionBudget selects the agents, so Decree creates none."
        "Delete yours, or make it allow what the message states.";
    Paused [Warning, FailsProduction]
        "The operator changes nothing for this object, or a subscription holds its events back."
        "Remove the annotation `decree.dev/paused`, or set the subscription's `paused` to false.";
    PodsOutdated [Warning, FailsProduction]
        "Some pods lack a change that affects only new pods."
        "Restart them.";
    PreForkServer [Relayed, Warning]
        "The application's server can run or replace worker processes."
        "Run one worker, and add a state check or a hook.";
    PreStopMissing [Warning]
        "Applications may exit before their final snapshot."
        "Roll the workload out again, and make any `preStop` hook of yours wait for `/drained`.";
    ProtocolLevelPending [Warning, FailsProduction]
        "The log cannot rise to the protocol level that it needs. Below level 22, its settings do not change."
        "Restart the listed pods, or change the annotation that the message names.";
    ProtocolLevelPinned [SharedCondition, Warning]
        "The annotation `decree.dev/max-protocol-level` holds back the log's level or a generator."
        "Remove it once you no longer need to roll back.";
    ProtocolLevelRefused [SharedCondition, Warning]
        "`decree.dev/protocol-level` or `decree.dev/max-protocol-level` has a value that is invalid or cannot be met."
        "Correct or remove it.";
    ReceivesOwnCalls [SharedCondition, Warning]
        "A class receives the commands of a class that it can call, so a call could repeat without end."
        "Set the calling class's `receive`.";
    Recovered [Warning]
        "The group once recovered from a lost quorum, and lost the writes that the message names."
        "Send those commands again. The condition is permanent.";
    RecoverTooEarly [Warning]
        "`decree.dev/recover` is set, but the group has not definitely lost its quorum."
        "Remove the annotation, unless you are removing dead nodes.";
    RecoverUnknown [Warning]
        "`decree.dev/recover` names no incarnation of this group."
        "Use the value from QuorumLost, or remove it.";
    ReplicationDrift [Warning]
        "A topic differs from `spec.kafka.replicationFactor`."
        "Reassign its partitions, or change the field.";
    RequestIgnored []
        "The annotation `decree.dev/event-request` had no effect."
        "Correct the request, and raise its number.";
    ResetRefused [Warning]
        "The annotation `decree.dev/reset-digests` is not a whole number."
        "Correct or remove it.";
    RestartedForLag []
        "The operator evicted the pod because it stayed behind the log."
        "If this repeats, give the pod more CPU or reduce the load.";
    ResyncFailed [Warning]
        "A resync was aborted, and the other pods keep their state."
        "Fix the cause that the message names, and run `decree resync` again.";
    ResyncRefused [Warning]
        "The request in `decree.dev/resync` cannot be carried out."
        "Remove the annotation, or make a new request.";
    RevisionUnknown [Warning]
        "The operator cannot tell which revision to hand over to."
        "Name the revisions yourself, or check the operator's permissions.";
    RolloutTimeoutShort []
        "A handover can take more than half of `rollout.timeout`."
        "Raise it before the next release.";
    ScheduleSuspect [Warning]
        "A schedule runs as written, but may not mean what you intended."
        "Check its expression.";
    ScrapeBlocked [SharedCondition, Warning]
        "`prometheus.io/port` names the application's port, which is closed to other pods."
        "Set it to 7072, or serve the metrics on another port.";
    SidecarsOutdated [Warning, FailsProduction]
        "Some sidecars have a different version from the operator."
        "Restart the workload.";
    SidecarVolumeSmall []
        "The sidecar's volume has too little room for snapshots."
        "Enlarge it.";
    SkipRefused [Warning]
        "The command in `decree.dev/skip` cannot be skipped."
        "Fix the application instead, and remove the annotation.";
    SnapshotPauseLong [SharedCondition]
        "The last snapshot of a volume paused commands for a second or more."
        "Keep SQLite in WAL mode, and consider `snapshot.volume.pinSqlite`.";
    SnapshotsMoving [Relayed, Warning]
        "New agents still depend on the snapshots in a previous bucket."
        "Keep that bucket and its credentials until the move ends.";
    SpecOutdated [SharedCondition, Warning]
        "The engine has a setting that a new one could not have. It keeps its behavior for now."
        "Set the field that the message names.";
    StorageFixed [SharedCondition, Warning]
        "A group whose dedicated voters vote ignores `spec.storage.ephemeral`."
        "Remove the field, or create a new engine and group.";
    StreamStopped [Relayed, Warning, Final]
        "A streamed response did not end in time, and blocked later writes until then."
        "Exempt the request if it only listens, or raise the limits on streams.";
    TopicSettingUnsupported []
        "The engine runs without a preferred topic setting."
        "Check that the brokers' own defaults keep the log safe.";
    TopicsLeft []
        "A deleted engine's topics remain."
        "Delete them once no pod uses them.";
    Unknown []
        "The operator does not know the members' state yet, or a heartbeat had a malformed reason."
        "Read the operator's log, or the pod's `/status`.";
    VersionBehindLog [Warning]
        "`spec.version` is unset or below the log's command version."
        "Set it to `status.version`.";
    VersionPending [Warning]
        "Too few ready agents support `spec.version`."
        "Roll out the application with that `decree.dev/version`.";
    WaitingForCall [Warning]
        "A recorded call has taken over 3 seconds."
        "If this is frequent, use keys or `enrich`, or lower the upstream's `timeout`.";
    WritesRefused [Relayed, SharedCondition, Warning]
        "A sidecar refused a write, because no rule matches it or no setting covers its credentials."
        "Add the line that the message names.";
}
