//! Requests or events fail or wait.

use super::row::rows;

rows! {
    AgentHalted [CoveredBy("DecreeAgentHalted")]
        "Agents have stopped applying the log."
        "Look up the reason that the message gives for each pod.";
    AgentOverdue []
        "An application has not accepted one command within `app.overdueAfter`, which blocks the later ones."
        "Read the application's log, and restart it if it hangs.";
    AgentsNotReady [CheckOnly, CoveredBy("DecreeAgentNotRunning")]
        "Some of the engine's pods are not ready."
        "Look up the reason that each pod reports.";
    AgentSuspect []
        "An agent has stopped sending heartbeats while others keep reporting."
        "Check the pod and its node.";
    AppendUnknown [CoveredBy("DecreeProposalsFailing")]
        "A command may or may not have reached the log."
        "Retry it with the same ID, and check the backend.";
    ApplicationNotProcessing []
        "The application did not accept a command, and the sidecar is retrying."
        "Read the application's log.";
    ApplicationOverdue []
        "The application has not accepted one command within `app.overdueAfter`."
        "Read its log. Restart it if it hangs, or raise the limit.";
    ApplicationStateUnknown []
        "A delivery is in doubt, so the application must be rebuilt."
        "If this is frequent, look for crashes and out-of-memory kills.";
    ApplicationUnhealthy []
        "The application fails its health check."
        "Make `app.health.path` return 2xx or 3xx within two seconds.";
    ApplicationUnreachable [WhileRestoring]
        "The sidecar cannot connect to the application."
        "Check that it listens on `app.port`.";
    ApplicationUsesTls [Relayed]
        "The application's port expects TLS."
        "Add a plain HTTP listener, and name it in `app.port`.";
    ApplyFailed []
        "The API server rejected a write by the operator."
        "Look for a ResourceQuota, an admission policy or a missing permission.";
    BacklogFull [CoveredBy("DecreeSubscriptionFailing")]
        "A subscription's backlog has reached `maxBacklog`, so writes get 429."
        "Fix the endpoint, end the pause, or raise `maxBacklog`.";
    CannotRelay [SharedCondition]
        "A retired pod cannot forward its requests to an active one, and is unready until it can."
        "Allow port 7072 between the pods of the class.";
    CrdMissing [CheckOnly, CoveredBy("DecreeOperatorDown")]
        "Decree's custom resources are not installed."
        "Install the chart `decree-crds`.";
    CredentialsUnusable []
        "The TLS certificate or key for the brokers is invalid."
        "Provide a certificate and key in PEM that belong together.";
    CutOffFromLeader [SharedCondition]
        "The member cannot reach the Raft leader, and is unready while another can serve."
        "Check port 7073 between the two pods, in both directions.";
    DiskStalled [SharedCondition]
        "The member's disk is hung, very slow or full, and the pod is unready while another can serve."
        "Check its volume and its node.";
    EngineMissing [CheckOnly, CoveredBy("DecreeEngineUnmanaged")]
        "The pods' engine was deleted, so they cannot be replaced."
        "Apply the engine again before you restart a pod.";
    EventsRefused [CoveredBy("DecreeSubscriptionFailing")]
        "An event was refused or withheld in the last hour."
        "Run `decree events` to see why, and resend it.";
    EventsStalled [Relayed]
        "Events have waited for more than 20 seconds to be written to Kafka."
        "Check the brokers, the events topic and the ACLs.";
    EvictionCalledFor []
        "A pod must be replaced, and its eviction is pending or blocked."
        "Do what the message says, or wait for the other evictions.";
    FailedCreate [CheckOnly, CoveredBy("DecreePodsRejected")]
        "A controller cannot create a pod."
        "Correct what its Event names. Do not restart agents meanwhile.";
    FetchFailed []
        "The operator could not read the engine's objects."
        "Check the API server and the operator's permissions.";
    GenesisUnreadable []
        "The operator cannot parse the group's `status.genesis`."
        "Restore that field.";
    GroupInUse []
        "The group or its log belongs to another engine or cluster."
        "Create a new group and engine, with empty volumes.";
    GroupMissing []
        "The engine's ConsensusGroup does not exist."
        "Create it in the engine's namespace.";
    GroupNotBound []
        "The group has not accepted its engine yet."
        "If this lasts, check whether the group is paused.";
    GroupNotReady [WithoutPods]
        "The engine's group is not ready."
        "Look up the group's reason.";
    Halted [CoveredBy("DecreeAgentHalted")]
        "The agent has stopped applying the log."
        "Read the sidecar's log.";
    HookNotLoaded [Relayed, StopsBacktest]
        "The application has not loaded the hook of `app.deterministic`."
        "Check `deterministic.runtime` and your own runtime options.";
    IdentityUnusable []
        "The sidecar has no valid certificate for Raft."
        "Check that it can reach the operator's port 8443, or check its certificate files.";
    ImportConflict []
        "An earlier engine with this name left a log that does not match `spec.import`."
        "Use another name, or follow the message.";
    ImportFailed [Relayed, StopsBacktest]
        "An agent cannot download or unpack the export."
        "Correct `spec.import` or the object, or enlarge the sidecar's volume.";
    IngestStalled [OnGroup]
        "The leader cannot read the proposals topic."
        "Check the brokers and the ACLs before the records expire.";
    InsufficientBrokers []
        "There are fewer brokers than the topic needs replicas."
        "Add brokers, or lower `spec.kafka.replicationFactor`.";
    InvalidSpec []
        "The spec is invalid, so it is not reconciled."
        "Correct the fields that the message lists.";
    KafkaError []
        "A request to Kafka failed, and is being retried."
        "Read the brokers' logs.";
    KafkaMissing []
        "The group needs Kafka, but its engine has no `spec.kafka`."
        "Set `spec.kafka` on the engine.";
    KafkaRefuses []
        "The brokers reject requests."
        "Check the ACLs, the Secrets and the brokers' policies.";
    KafkaUnauthenticated []
        "The brokers rejected the credentials."
        "Check `sasl.mechanism`, its Secret and the client certificate.";
    KafkaUnauthorized []
        "The ACLs do not allow an operation."
        "Grant the operation that the message names.";
    KafkaUnreachable []
        "No broker responds."
        "Check `bootstrapServers`, the advertised addresses, `tls` and `sasl`.";
    KubernetesTooOld [CheckOnly, CoveredBy("DecreeNotServing")]
        "The cluster is older than Kubernetes 1.29."
        "Upgrade the cluster.";
    Lagging []
        "The agent is behind the log, and unready until it catches up."
        "Look for a deadlock, CPU throttling or a slow node.";
    LeaderUnreachable []
        "The operator cannot reach the group's leader."
        "Check the quorum, and port 7073 of the pods.";
    LogForeign []
        "The log belongs to another engine or cluster."
        "Give this engine a log of its own.";
    LogLost []
        "The log topic was deleted."
        "Export what you need from a running application, and then accept the loss.";
    LogMissing []
        "The log does not exist."
        "Check that the engine names the right brokers and topic.";
    LogRefused []
        "The backend permanently rejected a request."
        "Read the message and the sidecar's log.";
    LogReplaced []
        "The log was recreated or lost its last records."
        "Accept the new log on the engine, or delete the pod if only it reports this.";
    LogUnreachable []
        "The sidecar cannot read or write the log."
        "Check the brokers, or the group's quorum and port 7073.";
    LoopStopped [CoveredBy("DecreeSubscriptionFailing")]
        "A chain of events between classes was cut after 16 hops."
        "Narrow the `from` of a subscription in the cycle.";
    MembersUnreadable []
        "The operator cannot parse the group's `status.members`."
        "Restore that field.";
    MeshBlocksRestore [CheckOnly, CoveredBy("DecreeAgentNotRunning")]
        "A service mesh redirects the restore's traffic to a proxy that starts later."
        "Run the proxy as a native sidecar, and recreate the pod.";
    NamespaceNotWatched [CheckOnly, CoveredBy("DecreeEngineUnmanaged")]
        "The operator does not watch this namespace, so new pods get no sidecar."
        "Add the namespace to `watchNamespaces`.";
    NoAgents []
        "The engine has no pod with a sidecar."
        "Start pods with the engine's label.";
    NoLeader [WithoutPods, CoveredBy("DecreeNoLeader")]
        "The group has no leader."
        "Bring back a majority of the voters.";
    NoMembers []
        "No sidecar of the group has responded yet."
        "Check that pods exist, and that the operator can reach their port 7073.";
    NoStatus [CheckOnly, CoveredBy("DecreeAgentDown")]
        "The `decree` command got no status from the pod's sidecar."
        "Check that the sidecar runs, and that you may forward its ports.";
    NotHeard []
        "The agent has sent no heartbeat since it started."
        "Check its log, and its path to the brokers or the other agents.";
    OperatorMissing [CheckOnly, CoveredBy("DecreeOperatorDown")]
        "The operator is not installed."
        "Install the chart `decree`.";
    OperatorNotReady [CheckOnly, CoveredBy("DecreeOperatorDown")]
        "The operator's pods are not ready."
        "Read their Events and logs.";
    OperatorStopped [CheckOnly, CoveredBy("DecreeOperatorDown")]
        "The operator is scaled to zero."
        "Scale it up.";
    OtherHistory []
        "A pod holds an unrelated log, and is excluded from the group."
        "Delete the pod and its volume once you no longer need that log.";
    Overloaded [Relayed, Warning, CoveredBy("DecreeOverloaded")]
        "Commands arrive faster than the application applies them, so some get 429."
        "Raise the capacity with keys or batches, or reduce the load.";
    Poisoned [Final, CoveredBy("DecreeAgentHalted")]
        "A command failed on every delivery attempt, so the agent has halted."
        "Fix the application, or skip the command.";
    PublishedUnread []
        "A recovery waits until the decisions topic can be read."
        "Restore the access to Kafka. Follow the message only if the topic is lost.";
    PublishStalled [OnGroup]
        "The leader cannot write to the decisions topic."
        "Check the brokers and the ACLs, including transactional IDs.";
    PulsarRefuses []
        "An agent's token or TLS handshake failed."
        "Check `spec.pulsar.token` and `tls`, and the role's permissions.";
    PulsarTopicInvalid []
        "The Pulsar topic cannot hold a log."
        "Use a non-partitioned topic in an existing namespace, and allow topic policies.";
    PulsarUnauthorized []
        "Pulsar rejected the operator's token or handshake."
        "Make its role an admin of the tenant, and check `tls.caSecret`.";
    PulsarUnreachable []
        "Pulsar does not respond."
        "Check the URL, the brokers, the bookies and any NetworkPolicy.";
    QueueFull [CoveredBy("DecreeProposalsFailing")]
        "Too many writes are waiting for the log."
        "Retry later, and look for slow disks or brokers.";
    QuorumLost [WithoutPods, CoveredBy("DecreeQuorumLost")]
        "A majority of the voters is gone together with their disks."
        "Delete no pod. Restore the disks, or accept the loss with `decree recover`.";
    RedisUnavailable [Relayed, CoveredBy("DecreeRedisUnavailable")]
        "Agents cannot use Redis, so counters and sets are stale."
        "Check Redis, its URL and its credentials, and keep the pods meanwhile.";
    SecretConflict []
        "Another Secret has a name that the operator needs."
        "Delete it if it is unused, or give the engine another name.";
    SecretInvalid []
        "A Secret that the engine references has an invalid value."
        "Correct the key that the message names.";
    SecretMissing []
        "A Secret or key that the engine references does not exist."
        "Create it in the engine's namespace.";
    ServiceConflict []
        "Another Service has the name in `replicate.service.name`."
        "Delete or rename one of them.";
    SettingsUnreadable []
        "A newer version probably wrote the log's settings."
        "Upgrade the operator.";
    SeveralHistories []
        "A new group's pods hold different logs."
        "Delete the pods and volumes that you do not need.";
    SeveralWorkers [Relayed]
        "More than one process serves the application, so the agent delivers nothing."
        "Run one worker, with threads.";
    SkipPending []
        "A skip waits for some pods to confirm it."
        "Bring those pods back, or delete them.";
    Stalled [CoveredBy("DecreeSubscriptionFailing")]
        "A subscription cannot send its events. As a condition type, the operator cannot continue until you act."
        "Run `decree events`, or look up the condition's reason.";
    StartedEarly []
        "The agent has processed entries from before its class was added."
        "Set the class's `startAt: Now` again, and replace the pod.";
    StatusFailed []
        "The operator could not write the status."
        "Check the API server and the operator's permissions.";
    StepRefused []
        "A sidecar refused a membership or recovery request."
        "Read that sidecar's log.";
    Subscriptions [CoveredBy("DecreeSubscriptionFailing")]
        "A subscription needs attention."
        "Run `decree events` to see which, and why.";
    TimedOut []
        "A reconcile took over a minute."
        "Look for a slow API server, slow brokers or a throttled operator.";
    TokenKeysForbidden [CheckOnly, CoveredBy("DecreeNotServing")]
        "The agents may not read the keys of ServiceAccount tokens."
        "Grant their ServiceAccount that permission.";
    TokenKeysMissing []
        "The keys that verify tokens cannot be fetched, so writes get 502."
        "Let the agents reach the issuer. For ServiceAccount tokens, run `decree check`.";
    TokenKeysUnusable []
        "A key that verifies tokens has an unsupported size or curve."
        "Give the issuer or the API server a supported signing key.";
    TooLarge []
        "An entry exceeds the log's size limit."
        "Send a smaller command, or raise the limit.";
    TopicChanging []
        "A topic was created or deleted during a reconcile."
        "If this lasts, look for another tool that manages the topic.";
    TopicConflict []
        "The engine cannot use an existing topic."
        "Recreate the engine with another topic name, or follow the message.";
    TopicIdMissing []
        "The brokers have no topic IDs."
        "Use another Kafka service, or Raft. Never recreate a running engine's topic.";
    TotalsStalled [Relayed]
        "The merged counters and sets cannot be appended to the log."
        "Remove set members if they are too large, or fix the sidecar's volume.";
    UnexpectedImport []
        "The log began with an import that the spec does not name."
        "Recreate the engine with the original `spec.import.firstPosition`.";
    UnknownControl [CoveredBy("DecreeAgentHalted")]
        "The sidecar cannot read a control entry."
        "Upgrade the sidecar, or look for another writer of the topic.";
    UntrustedCertificate []
        "The brokers' certificate is not trusted."
        "Set `tls.caSecret` to their CA, and check the certificate's host names.";
    UpstreamUnavailable [Relayed]
        "The class waits for an upstream whose calls are recorded."
        "Restore the upstream, or skip the command if only that one fails.";
    VersionBehind [StopsBacktest]
        "The log's command version is above this pod's."
        "Deploy an application that supports that version.";
    VolumeFull [OnGroup, CoveredBy("DecreeLogVolumeFilling")]
        "The leader's volume is full, so it rejects writes."
        "Enlarge the volume, or let snapshots trim the log.";
    VolumeUnusable []
        "The sidecar cannot prepare `snapshot.volume`, so the application does not start."
        "Check the volume's size and `runAsUser`, and move other files out of it.";
    VotersUnavailable [SharedCondition]
        "A new group waits, because its dedicated voters cannot start."
        "Fix the cause that the message names, such as a missing StorageClass.";
    WebhookMissing [CheckOnly, CoveredBy("DecreeWebhookBroken")]
        "The admission webhook is not installed, so new pods get no sidecar."
        "Install the chart `decree` again.";
    WebhookUntrusted [CheckOnly, CoveredBy("DecreeWebhookBroken")]
        "The webhook's configuration has no CA bundle, so pods cannot be created."
        "Read the operator's log, or check cert-manager.";
    Withheld []
        "The agent holds a command until its skip is decided."
        "If this lasts, look up SkipPending.";
}
