# Prometheus alert rules for Decree. Load this file with `rule_files`, or set the Helm value prometheusRule.enabled.
#
# Targets must have the labels `namespace` and `pod`. The job is decree-sidecar for sidecars, and decree-voter for
# dedicated voters. See docs/how-to/monitor.md.
# `runbook` is a section of the manual, relative to the root of the repository.
groups:
# One alert for each of the three questions that must not wait. The lists of reasons are generated from
# operator/src/model/reasons/, and leave out what the alerts further down cover.
#
# A rollout gives each pod in turn a short problem, which for the engine as a whole would look like a long one. So a
# reason counts only if the same pod also reported it five minutes earlier.
- name: decree-questions
  rules:
  # An engine or group that is not ready, and an agent that does not run, have their own alerts.
  - alert: DecreeNotServing
    expr: |-
      max by (engine, reason) (
        (
          (decree_trouble{reason=~"AgentOverdue|AgentSuspect|ApplicationNotProcessing|ApplicationOverdue|ApplicationStateUnknown|ApplicationUnhealthy|ApplicationUnreachable|ApplicationUsesTls|ApplyFailed|CannotRelay|CredentialsUnusable|CutOffFromLeader|DiskStalled|EventsStalled|EvictionCalledFor|FetchFailed|GenesisUnreadable|GroupInUse|GroupMissing|GroupNotBound|GroupNotReady|HookNotLoaded|IdentityUnusable|ImportConflict|ImportFailed|IngestStalled|InsufficientBrokers|InvalidSpec|KafkaError|KafkaMissing|KafkaRefuses|KafkaUnauthenticated|KafkaUnauthorized|KafkaUnreachable|Lagging|LeaderUnreachable|LogForeign|LogLost|LogMissing|LogRefused|LogReplaced|LogUnreachable|MembersUnreadable|NoAgents|NoMembers|NotHeard|OtherHistory|PublishedUnread|PublishStalled|PulsarRefuses|PulsarTopicInvalid|PulsarUnauthorized|PulsarUnreachable|SecretConflict|SecretInvalid|SecretMissing|ServiceConflict|SettingsUnreadable|SeveralHistories|SeveralWorkers|SkipPending|StartedEarly|StatusFailed|StepRefused|TimedOut|TokenKeysMissing|TokenKeysUnusable|TooLarge|TopicChanging|TopicConflict|TopicIdMissing|TotalsStalled|UnexpectedImport|UntrustedCertificate|UpstreamUnavailable|VersionBehind|VolumeUnusable|VotersUnavailable|Withheld"} and decree_trouble offset 5m)
          or (decree_operator_reason{group="NotServing", ready="true", reason!~"AgentHalted|AppendUnknown|BacklogFull|EventsRefused|Halted|LoopStopped|NoLeader|Overloaded|Poisoned|QueueFull|QuorumLost|RedisUnavailable|Stalled|Subscriptions|UnknownControl|VolumeFull"} and decree_operator_reason offset 5m)
        )
        unless on (namespace, pod) decree_replica_state{state="running"} == 0
      )
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: Requests or events of engine {{ $labels.engine }} fail or wait ({{ $labels.reason }}).
      runbook: docs/troubleshooting.md#index

  - alert: DecreeCopiesDiffer
    expr: |-
      max by (engine, reason) (
        (
          (decree_trouble{reason=~"BareAgents|LateCall|LimiterNotRestored|LogConflict|UnreplicatedWrites|WriteMissing"} and decree_trouble offset 5m)
          or (decree_operator_reason{group="CopiesDiffer", reason!~"Disputed|Diverged|HistoryMismatch|NotDeterministic|NotInjected|StateChanged|Withdrawn"} and decree_operator_reason offset 5m)
        )
      )
    for: 1m
    labels:
      severity: critical
    annotations:
      summary: A result of engine {{ $labels.engine }} can be wrong ({{ $labels.reason }}).
      runbook: docs/troubleshooting.md#index

  # If the application's pods vote, a rollout keeps a group below its voters, so that counts only once no pod is new.
  - alert: DecreeDataAtRisk
    expr: |-
      max by (engine, reason) (
        (
          (decree_trouble{reason=~"ArchiveStalled|BelowVoters|CertificateExpiring|DataVolumeNearlyFull|ErasureOverdue|HeartbeatsUnheard|LogDamaged|LogEphemeral|LogTimeAhead|LogTrimmed|MembersRefused|SingleCopy|SnapshotArchived|SnapshotDamaged|SnapshotRejected|SnapshotsRetained|SnapshotStoreUnavailable|StaleDisk|StateCheckFailed|VotersBlocked|VotersMissing|VotersUnlisted"} and decree_trouble offset 5m)
          or (decree_operator_reason{group="DataAtRisk", reason!~"SnapshotFailed|VolumeNearlyFull"} and decree_operator_reason offset 5m)
        )
        unless (
          decree_operator_reason{reason="BelowVoters"}
          and on (engine) (decree_replica_state unless decree_replica_state offset 15m)
          unless on (engine) decree_raft_role{job="decree-voter", role=~"leader|follower"} == 1
        )
      )
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: The next failure of engine {{ $labels.engine }} could lose something ({{ $labels.reason }}).
      runbook: docs/troubleshooting.md#index

- name: decree-operator
  rules:
  # Every replica exports this gauge, so the rule works with any job name.
  - alert: DecreeOperatorDown
    expr: absent(decree_operator_engines)
    for: 5m
    labels:
      severity: critical
    annotations:
      summary: No Decree operator replica can be scraped. Labeled pods cannot be created while all replicas are down.
      runbook: docs/troubleshooting.md#failedcreate

  - alert: DecreeWebhookBroken
    expr: max(decree_operator_webhook_trusted) == 0
    for: 5m
    labels:
      severity: critical
    annotations:
      summary: The webhook's configuration is missing or lacks the operator's CA. New pods get no sidecar, or are rejected.
      runbook: docs/troubleshooting.md#failedcreate

  # Only a standalone group, which needs no operator, exports decree_raft_voters_missing.
  - alert: DecreeEngineUnmanaged
    expr: |-
      max by (engine) (decree_replica_state)
      unless on (engine) decree_operator_agents
      unless on (engine) decree_raft_voters_missing
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: Agents of engine {{ $labels.engine }} run, but no operator watches that engine. They cannot be replaced. Run decree check.
      runbook: docs/troubleshooting.md#where-to-look

  # The operator's counters do not name the object. Its `namespace` label is the operator's own, so the rules drop it.
  # An object with a problem is reconciled at least once a minute. One failure leaves the window before `for` ends.
  - alert: DecreeEngineNotReady
    expr: sum by (result) (rate(decree_operator_reconcile_total{result!="ok"}[5m])) > 0
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: An engine is not ready ({{ $labels.result }}). Find it with kubectl get decisionengines -A.
      runbook: docs/troubleshooting.md#ready

  - alert: DecreeGroupNotReady
    expr: sum by (result) (rate(decree_operator_group_reconcile_total{result!~"ok|QuorumLost"}[5m])) > 0
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: A group is not ready ({{ $labels.result }}). Find it with kubectl get consensusgroups -A.
      runbook: docs/troubleshooting.md#ready

  # Fires even if the group has no pods left to scrape.
  - alert: DecreeQuorumLost
    expr: sum(rate(decree_operator_group_reconcile_total{result="QuorumLost"}[2m])) > 0
    for: 3m
    labels:
      severity: critical
    annotations:
      summary: A group has lost a majority of its voters. Do not delete its pods. Find it with kubectl get consensusgroups -A.
      runbook: docs/troubleshooting.md#quorumlost

  - alert: DecreeReplicasDiverged
    expr: max by (engine) (decree_operator_condition{type="Diverged"})
    for: 1m
    labels:
      severity: critical
    annotations:
      summary: The replicas of engine {{ $labels.engine }} responded differently to the same commands.
      runbook: docs/troubleshooting.md#diverged

  - alert: DecreeSubscriptionFailing
    expr: max by (engine) (decree_operator_condition{type="Subscriptions"})
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: A subscription of engine {{ $labels.engine }} cannot send its events, or has passed over one.
      runbook: docs/troubleshooting.md#subscriptions

  - alert: DecreeLogVolumeFilling
    expr: max by (engine) (decree_operator_condition{type=~"VolumeNearlyFull|VolumeFull"})
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: The log of engine {{ $labels.engine }} is running out of space. Writes fail once it is full.
      runbook: docs/troubleshooting.md#volumenearlyfull

  # A controller retries a rejected pod with a backoff that grows to 17 minutes.
  - alert: DecreePodsRejected
    expr: |-
      sum by (result) (
        rate(decree_operator_injections_total{result!~"injected|amended|AlreadyInjected|NotLabelled"}[20m])
      ) > 0
    for: 25m
    labels:
      severity: warning
    annotations:
      summary: The webhook keeps rejecting pods ({{ $labels.result }}).
      runbook: docs/troubleshooting.md#failedcreate

  - alert: DecreeCertificatesRefused
    expr: sum by (result) (rate(decree_operator_identities_total{result!="issued"}[10m])) > 0
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: The operator keeps refusing certificate requests ({{ $labels.result }}). A member with an expired certificate cannot reach its group.
      runbook: docs/troubleshooting.md#identityunusable

- name: decree-agents
  rules:
  - alert: DecreeAgentHalted
    expr: max by (namespace, engine, class, pod) (decree_replica_state{state="halted"}) == 1
    for: 1m
    labels:
      severity: critical
    annotations:
      summary: Agent {{ $labels.pod }} of engine {{ $labels.engine }} has stopped applying the log.
      runbook: docs/troubleshooting.md#agenthalted

  - alert: DecreeAgentDown
    expr: max by (namespace, pod) (up{job="decree-sidecar"}) == 0
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: The sidecar of pod {{ $labels.namespace }}/{{ $labels.pod }} cannot be scraped.
      runbook: docs/troubleshooting.md#agentsuspect

  # Starts from `up`, because a sidecar that cannot open its replica exports no state.
  - alert: DecreeAgentNotRunning
    expr: |-
      max by (namespace, pod) (up{job="decree-sidecar"}) == 1
      unless on (namespace, pod) decree_replica_state{state=~"running|halted"} == 1
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: Agent {{ $labels.namespace }}/{{ $labels.pod }} is still waiting, catching up or rebuilding.
      runbook: docs/troubleshooting.md#pod-events-and-agent-status

  # Only running agents count: a replay begins with old entries, and a halt has its own alert.
  - alert: DecreeOverloaded
    expr: max by (namespace, engine, class) (max_over_time(decree_overloaded[2m])) == 1
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: Class {{ $labels.class }} of engine {{ $labels.engine }} gets more commands than it can apply. More pods do not help.
      runbook: docs/troubleshooting.md#overloaded

  - alert: DecreeAgentLagging
    expr: |-
      max by (namespace, engine, class, pod) (kafka_consumer_lag_seconds) > 30
      and on (namespace, pod) decree_replica_state{state="running"} == 1
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: Agent {{ $labels.pod }} of engine {{ $labels.engine }} is {{ $value | humanizeDuration }} behind the log.
      runbook: docs/troubleshooting.md#agentoverdue

  # `increase` extrapolates, so two rebuilds can give slightly more than 2.
  - alert: DecreeApplicationRestarting
    expr: sum by (namespace, engine, class, pod) (increase(decree_rebuilds_total[1h])) > 2.5
    labels:
      severity: warning
    annotations:
      summary: The application in pod {{ $labels.pod }} of engine {{ $labels.engine }} keeps restarting and being rebuilt.
      runbook: docs/troubleshooting.md#rebuilding

  # Quota rejections and invalid commands are the client's errors, so they do not count.
  - alert: DecreeProposalsFailing
    expr: |-
      sum by (namespace, engine) (rate(decree_proposals_total{result=~"unavailable|unknown"}[2m]))
      / sum by (namespace, engine) (rate(decree_proposals_total[2m])) > 0.05
    for: 5m
    labels:
      severity: critical
    annotations:
      summary: Engine {{ $labels.engine }} fails or times out {{ $value | humanizePercentage }} of its proposals.
      runbook: docs/troubleshooting.md#symptoms

  # Any agent of the class may take the next snapshot, so one success clears the alert.
  - alert: DecreeSnapshotsFailing
    expr: |-
      sum by (namespace, engine, class) (rate(decree_snapshots_total{result="failed"}[15m])) > 0
      unless sum by (namespace, engine, class) (rate(decree_snapshots_total{result="saved"}[15m])) > 0
    for: 20m
    labels:
      severity: warning
    annotations:
      summary: Class {{ $labels.class }} of engine {{ $labels.engine }} cannot take snapshots, so its log keeps growing.
      runbook: docs/troubleshooting.md#snapshotfailed

  - alert: DecreeRedisUnavailable
    expr: min by (namespace, engine) (decree_crdt_redis_up) == 0
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: Agents of engine {{ $labels.engine }} cannot use Redis. Counters and sets are stale.
      runbook: docs/troubleshooting.md#redisunavailable

- name: decree-raft
  rules:
  - alert: DecreeNoLeader
    expr: max by (namespace, engine) (decree_raft_role{role="leader"}) == 0
    for: 1m
    labels:
      severity: critical
    annotations:
      summary: The group of engine {{ $labels.engine }} has no leader, so writes fail.
      runbook: docs/troubleshooting.md#noleader

  # A voter whose pod is missing or pending has no target. DecreeDataAtRisk covers that.
  - alert: DecreeVoterDown
    expr: max by (namespace, pod) (up{job="decree-voter"}) == 0
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: Dedicated voter {{ $labels.namespace }}/{{ $labels.pod }} cannot be scraped.
      runbook: docs/troubleshooting.md#belowvoters

  # A leader keeps its role when its followers disappear, so DecreeNoLeader stays quiet. The size of a group has no
  # metric. The most voters seen at once in the last hour stand in for it.
  - alert: DecreeMajorityMissing
    expr: |-
      2 * sum by (namespace, engine) (decree_raft_role{role=~"leader|follower"})
      < max_over_time(sum by (namespace, engine) (decree_raft_role{role=~"leader|follower"})[1h:1m])
      and max by (namespace, engine) (decree_raft_role{role="leader"}) == 1
    for: 2m
    labels:
      severity: critical
    annotations:
      summary: Most voters of engine {{ $labels.engine }} are missing. Its leader cannot commit writes without them.
      runbook: docs/troubleshooting.md#noleader

  - alert: DecreeProposalsLost
    expr: sum by (namespace, engine) (increase(decree_raft_ingest_lost_total[15m])) > 0
    labels:
      severity: critical
    annotations:
      summary: Engine {{ $labels.engine }} has lost proposals from Kafka, because they expired or were too large.
      runbook: docs/troubleshooting.md#ingeststalled
