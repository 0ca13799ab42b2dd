# Cases for `promtool test rules`. The test writes the chart's rendered rules to rules.yaml.
# Samples are one minute apart. `0+2x9` counts up by 2, nine times, and `1x9` repeats 1.
rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
- name: one operator replica is enough
  interval: 1m
  input_series:
  - series: decree_operator_engines{namespace="decree-system", pod="decree-0"}
    values: 2x4 stale
  - series: decree_operator_engines{namespace="decree-system", pod="decree-1"}
    values: 0x14 stale
  alert_rule_test:
  - {alertname: DecreeOperatorDown, eval_time: 14m, exp_alerts: []}
  - {alertname: DecreeOperatorDown, eval_time: 19m, exp_alerts: []}
  - alertname: DecreeOperatorDown
    eval_time: 21m
    exp_alerts:
    - exp_labels: {severity: critical}
      exp_annotations:
        summary: No Decree operator replica can be scraped. Labeled pods cannot be created while all replicas are down.
        runbook: docs/troubleshooting.md#failedcreate

- name: a webhook that no replica can serve fires, and a replica that starts does not
  interval: 1m
  input_series:
  - series: decree_operator_webhook_trusted{pod="decree-0"}
    values: 1x9 0x9 1x9
  - series: decree_operator_webhook_trusted{pod="decree-1"}
    values: 0x29
  alert_rule_test:
  - {alertname: DecreeWebhookBroken, eval_time: 9m, exp_alerts: []}
  - alertname: DecreeWebhookBroken
    eval_time: 16m
    exp_alerts:
    - exp_labels: {severity: critical}
      exp_annotations:
        summary: The webhook's configuration is missing or lacks the operator's CA. New pods get no sidecar, or are rejected.
        runbook: docs/troubleshooting.md#failedcreate
  - {alertname: DecreeWebhookBroken, eval_time: 21m, exp_alerts: []}

- name: agents whose engine no operator watches fire until it is back, and a standalone group does not
  interval: 1m
  input_series:
  - series: decree_replica_state{namespace="shop", pod="a", engine="shop/policy", state="running"}
    values: 1x50
  - series: decree_operator_agents{pod="decree-0", engine="shop/policy"}
    values: 1x19 stale _x19 1x9
  - series: decree_replica_state{namespace="shop", pod="b", engine="shop/standalone", state="running"}
    values: 1x50
  - series: decree_raft_voters_missing{namespace="shop", pod="b", engine="shop/standalone"}
    values: 0x50
  alert_rule_test:
  - {alertname: DecreeEngineUnmanaged, eval_time: 19m, exp_alerts: []}
  - alertname: DecreeEngineUnmanaged
    eval_time: 36m
    exp_alerts:
    - exp_labels: {severity: warning, engine: shop/policy}
      exp_annotations:
        summary: Agents of engine shop/policy run, but no operator watches that engine. They cannot be replaced. Run decree check.
        runbook: docs/troubleshooting.md#where-to-look
  - {alertname: DecreeEngineUnmanaged, eval_time: 42m, exp_alerts: []}

- name: a lasting problem of an engine fires, and a single failure does not
  interval: 1m
  input_series:
  - series: decree_operator_reconcile_total{namespace="decree-system", pod="decree-0", result="ok"}
    values: 0+5x40
  - series: decree_operator_reconcile_total{namespace="decree-system", pod="decree-0", result="FetchFailed"}
    values: 0 0 1x38
  - series: decree_operator_reconcile_total{namespace="decree-system", pod="decree-0", result="SecretMissing"}
    values: 0+1x20 20x20
  alert_rule_test:
  - {alertname: DecreeEngineNotReady, eval_time: 9m, exp_alerts: []}
  - alertname: DecreeEngineNotReady
    eval_time: 12m
    exp_alerts:
    - exp_labels: {severity: warning, result: SecretMissing}
      exp_annotations:
        summary: An engine is not ready (SecretMissing). Find it with kubectl get decisionengines -A.
        runbook: docs/troubleshooting.md#ready
  - {alertname: DecreeEngineNotReady, eval_time: 30m, exp_alerts: []}

- name: a condition fires once for all operator replicas, while it lasts
  interval: 1m
  input_series:
  - series: decree_operator_condition{pod="decree-0", engine="shop/policy", type="Diverged"}
    values: 1x9 stale
  - series: decree_operator_condition{pod="decree-1", engine="shop/policy", type="Diverged"}
    values: 1x9 stale
  - series: decree_operator_condition{pod="decree-0", engine="shop/prices", type="VolumeNearlyFull"}
    values: 1x9 stale
  - series: decree_operator_condition{pod="decree-0", engine="shop/prices", type="LogEphemeral"}
    values: 1x20
  alert_rule_test:
  - alertname: DecreeReplicasDiverged
    eval_time: 2m
    exp_alerts:
    - exp_labels: {severity: critical, engine: shop/policy}
      exp_annotations:
        summary: The replicas of engine shop/policy responded differently to the same commands.
        runbook: docs/troubleshooting.md#diverged
  - alertname: DecreeLogVolumeFilling
    eval_time: 6m
    exp_alerts:
    - exp_labels: {severity: warning, engine: shop/prices}
      exp_annotations:
        summary: The log of engine shop/prices is running out of space. Writes fail once it is full.
        runbook: docs/troubleshooting.md#volumenearlyfull
  - {alertname: DecreeReplicasDiverged, eval_time: 12m, exp_alerts: []}
  - {alertname: DecreeLogVolumeFilling, eval_time: 12m, exp_alerts: []}

- name: a lost quorum is not reported twice
  interval: 1m
  input_series:
  - series: decree_operator_group_reconcile_total{namespace="decree-system", pod="decree-0", result="ok"}
    values: 0+12x40
  - series: decree_operator_group_reconcile_total{namespace="decree-system", pod="decree-0", result="QuorumLost"}
    values: 0+12x20 240x20
  - series: decree_operator_group_reconcile_total{namespace="decree-system", pod="decree-0", result="InvalidSpec"}
    values: 0+12x20 240x20
  alert_rule_test:
  - {alertname: DecreeGroupNotReady, eval_time: 9m, exp_alerts: []}
  - alertname: DecreeGroupNotReady
    eval_time: 12m
    exp_alerts:
    - exp_labels: {severity: warning, result: InvalidSpec}
      exp_annotations:
        summary: A group is not ready (InvalidSpec). Find it with kubectl get consensusgroups -A.
        runbook: docs/troubleshooting.md#ready
  - {alertname: DecreeGroupNotReady, eval_time: 30m, exp_alerts: []}

- name: a lost quorum fires until the group recovers
  interval: 1m
  input_series:
  - series: decree_operator_group_reconcile_total{namespace="decree-system", pod="decree-0", result="InvalidSpec"}
    values: 0+12x30
  - series: decree_operator_group_reconcile_total{namespace="decree-system", pod="decree-0", result="QuorumLost"}
    values: 0+12x20 240x20
  alert_rule_test:
  - {alertname: DecreeQuorumLost, eval_time: 2m, exp_alerts: []}
  - alertname: DecreeQuorumLost
    eval_time: 5m
    exp_alerts:
    - exp_labels: {severity: critical}
      exp_annotations:
        summary: A group has lost a majority of its voters. Do not delete its pods. Find it with kubectl get consensusgroups -A.
        runbook: docs/troubleshooting.md#quorumlost
  - {alertname: DecreeQuorumLost, eval_time: 25m, exp_alerts: []}

- name: slow retries of a rejected pod fire, and a pod that only preceded its engine does not
  interval: 1m
  input_series:
  - series: decree_operator_injections_total{namespace="decree-system", pod="decree-0", result="injected"}
    values: 0+1x60
  - series: decree_operator_injections_total{namespace="decree-system", pod="decree-0", result="AlreadyInjected"}
    values: 0+1x60
  - series: decree_operator_injections_total{namespace="decree-system", pod="decree-0", result="UnknownEngine"}
    values: 0 5x59
  - series: decree_operator_injections_total{namespace="decree-system", pod="decree-0", result="HostNetwork"}
    values: 0 1x16 2x16 3x16 4x16
  alert_rule_test:
  - {alertname: DecreePodsRejected, eval_time: 20m, exp_alerts: []}
  - alertname: DecreePodsRejected
    eval_time: 30m
    exp_alerts:
    - exp_labels: {severity: warning, result: HostNetwork}
      exp_annotations:
        summary: The webhook keeps rejecting pods (HostNetwork).
        runbook: docs/troubleshooting.md#failedcreate
  - alertname: DecreePodsRejected
    eval_time: 51m
    exp_alerts:
    - exp_labels: {severity: warning, result: HostNetwork}
      exp_annotations:
        summary: The webhook keeps rejecting pods (HostNetwork).
        runbook: docs/troubleshooting.md#failedcreate

- name: repeated refusals fire, and one for a terminating pod does not
  interval: 1m
  input_series:
  - series: decree_operator_identities_total{namespace="decree-system", pod="decree-0", result="issued"}
    values: 0+1x30
  - series: decree_operator_identities_total{namespace="decree-system", pod="decree-0", result="PodEnding"}
    values: 0 1x29
  - series: decree_operator_identities_total{namespace="decree-system", pod="decree-0", result="NoAuthority"}
    values: 0+2x30
  alert_rule_test:
  - {alertname: DecreeCertificatesRefused, eval_time: 10m, exp_alerts: []}
  - alertname: DecreeCertificatesRefused
    eval_time: 20m
    exp_alerts:
    - exp_labels: {severity: warning, result: NoAuthority}
      exp_annotations:
        summary: The operator keeps refusing certificate requests (NoAuthority). A member with an expired certificate cannot reach its group.
        runbook: docs/troubleshooting.md#identityunusable

- name: only the halted agent fires, until it resumes
  interval: 1m
  input_series:
  - series: decree_replica_state{namespace="shop", pod="opa-0", engine="shop/policy", class="opa", state="halted"}
    values: 0x4 1x4 0x4
  - series: decree_replica_state{namespace="shop", pod="opa-1", engine="shop/policy", class="opa", state="halted"}
    values: 0x14
  - series: decree_replica_state{namespace="shop", pod="opa-1", engine="shop/policy", class="opa", state="running"}
    values: 1x14
  alert_rule_test:
  - {alertname: DecreeAgentHalted, eval_time: 4m, exp_alerts: []}
  - alertname: DecreeAgentHalted
    eval_time: 7m
    exp_alerts:
    - exp_labels: {severity: critical, namespace: shop, engine: shop/policy, class: opa, pod: opa-0}
      exp_annotations:
        summary: Agent opa-0 of engine shop/policy has stopped applying the log.
        runbook: docs/troubleshooting.md#agenthalted
  - {alertname: DecreeAgentHalted, eval_time: 11m, exp_alerts: []}

- name: a sidecar that stays down fires, and a restart or another job's target does not
  interval: 1m
  input_series:
  - series: up{job="decree-sidecar", namespace="shop", pod="opa-0"}
    values: 1 0x10
  - series: up{job="decree-sidecar", namespace="shop", pod="opa-1"}
    values: 1 0 0 1x8
  - series: up{job="web", namespace="shop", pod="web-0"}
    values: 0x11
  alert_rule_test:
  - {alertname: DecreeAgentDown, eval_time: 3m, exp_alerts: []}
  - alertname: DecreeAgentDown
    eval_time: 8m
    exp_alerts:
    - exp_labels: {severity: warning, namespace: shop, pod: opa-0}
      exp_annotations:
        summary: The sidecar of pod shop/opa-0 cannot be scraped.
        runbook: docs/troubleshooting.md#agentsuspect

- name: an agent that catches up for long or has no replica fires, and a halted or unreachable one does not
  interval: 1m
  input_series:
  - series: up{job="decree-sidecar", namespace="shop", pod="opa-0"}
    values: 1x20
  - series: up{job="decree-sidecar", namespace="shop", pod="opa-1"}
    values: 1x20
  - series: up{job="decree-sidecar", namespace="shop", pod="opa-2"}
    values: 1x20
  - series: up{job="decree-sidecar", namespace="shop", pod="opa-3"}
    values: 1x20
  - series: up{job="decree-sidecar", namespace="shop", pod="opa-4"}
    values: 0x20
  - series: decree_replica_state{namespace="shop", pod="opa-0", engine="shop/policy", class="opa", state="catching_up"}
    values: 1x20
  - series: decree_replica_state{namespace="shop", pod="opa-0", engine="shop/policy", class="opa", state="running"}
    values: 0x20
  - series: decree_replica_state{namespace="shop", pod="opa-2", engine="shop/policy", class="opa", state="running"}
    values: 0x5 1x14
  - series: decree_replica_state{namespace="shop", pod="opa-3", engine="shop/policy", class="opa", state="halted"}
    values: 1x20
  alert_rule_test:
  - {alertname: DecreeAgentNotRunning, eval_time: 14m, exp_alerts: []}
  - alertname: DecreeAgentNotRunning
    eval_time: 16m
    exp_alerts:
    - exp_labels: {severity: warning, namespace: shop, pod: opa-0}
      exp_annotations:
        summary: Agent shop/opa-0 is still waiting, catching up or rebuilding.
        runbook: docs/troubleshooting.md#pod-events-and-agent-status
    - exp_labels: {severity: warning, namespace: shop, pod: opa-1}
      exp_annotations:
        summary: Agent shop/opa-1 is still waiting, catching up or rebuilding.
        runbook: docs/troubleshooting.md#pod-events-and-agent-status

- name: a running agent that stays behind fires, and a replay or a spike does not
  interval: 1m
  input_series:
  - series: kafka_consumer_lag_seconds{namespace="shop", pod="opa-0", engine="shop/policy", class="opa"}
    values: 90x10
  - series: decree_replica_state{namespace="shop", pod="opa-0", engine="shop/policy", class="opa", state="running"}
    values: 1x10
  - series: kafka_consumer_lag_seconds{namespace="shop", pod="opa-1", engine="shop/policy", class="opa"}
    values: 86400x10
  - series: decree_replica_state{namespace="shop", pod="opa-1", engine="shop/policy", class="opa", state="running"}
    values: 0x10
  - series: kafka_consumer_lag_seconds{namespace="shop", pod="opa-2", engine="shop/policy", class="opa"}
    values: 0 600 1x8
  - series: decree_replica_state{namespace="shop", pod="opa-2", engine="shop/policy", class="opa", state="running"}
    values: 1x10
  alert_rule_test:
  - {alertname: DecreeAgentLagging, eval_time: 4m, exp_alerts: []}
  - alertname: DecreeAgentLagging
    eval_time: 7m
    exp_alerts:
    - exp_labels: {severity: warning, namespace: shop, engine: shop/policy, class: opa, pod: opa-0}
      exp_annotations:
        summary: Agent opa-0 of engine shop/policy is 1m 30s behind the log.
        runbook: docs/troubleshooting.md#agentoverdue

- name: the third rebuild in an hour fires
  interval: 1m
  input_series:
  - series: decree_rebuilds_total{namespace="shop", pod="opa-0", engine="shop/policy", class="opa"}
    values: 7x69 8x9 9x9 10x70
  alert_rule_test:
  - {alertname: DecreeApplicationRestarting, eval_time: 85m, exp_alerts: []}
  - alertname: DecreeApplicationRestarting
    eval_time: 95m
    exp_alerts:
    - exp_labels: {severity: warning, namespace: shop, engine: shop/policy, class: opa, pod: opa-0}
      exp_annotations:
        summary: The application in pod opa-0 of engine shop/policy keeps restarting and being rebuilt.
        runbook: docs/troubleshooting.md#rebuilding
  - {alertname: DecreeApplicationRestarting, eval_time: 150m, exp_alerts: []}

- name: failures of the engine fire, and the client's errors do not
  interval: 1m
  input_series:
  - series: decree_proposals_total{namespace="shop", pod="opa-0", engine="shop/policy", class="opa", result="applied"}
    values: 0+80x10
  - series: decree_proposals_total{namespace="shop", pod="opa-0", engine="shop/policy", class="opa", result="unavailable"}
    values: 0+10x10
  - series: decree_proposals_total{namespace="shop", pod="opa-1", engine="shop/policy", class="opa", result="unknown"}
    values: 0+10x10
  - series: decree_proposals_total{namespace="bank", pod="opa-0", engine="bank/policy", class="opa", result="over_quota"}
    values: 0+500x10
  - series: decree_proposals_total{namespace="bank", pod="opa-0", engine="bank/policy", class="opa", result="unknown"}
    values: 0+1x10
  - series: decree_proposals_total{namespace="idle", pod="opa-0", engine="idle/policy", class="opa", result="unknown"}
    values: 9x10
  alert_rule_test:
  - {alertname: DecreeProposalsFailing, eval_time: 4m, exp_alerts: []}
  - alertname: DecreeProposalsFailing
    eval_time: 8m
    exp_alerts:
    - exp_labels: {severity: critical, namespace: shop, engine: shop/policy}
      exp_annotations:
        summary: Engine shop/policy fails or times out 20% of its proposals.
        runbook: docs/troubleshooting.md#symptoms

- name: failed snapshots fire until any agent of the class saves one
  interval: 1m
  input_series:
  - series: decree_snapshots_total{namespace="shop", pod="opa-0", engine="shop/policy", class="opa", result="failed"}
    values: 0+1x40
  - series: decree_snapshots_total{namespace="shop", pod="opa-0", engine="shop/policy", class="opa", result="saved"}
    values: 3x40
  - series: decree_snapshots_total{namespace="shop", pod="opa-1", engine="shop/policy", class="opa", result="saved"}
    values: 0x29 1x10
  - series: decree_snapshots_total{namespace="shop", pod="audit-0", engine="shop/policy", class="audit", result="failed"}
    values: 0 1x39
  alert_rule_test:
  - {alertname: DecreeSnapshotsFailing, eval_time: 15m, exp_alerts: []}
  - alertname: DecreeSnapshotsFailing
    eval_time: 25m
    exp_alerts:
    - exp_labels: {severity: warning, namespace: shop, engine: shop/policy, class: opa}
      exp_annotations:
        summary: Class opa of engine shop/policy cannot take snapshots, so its log keeps growing.
        runbook: docs/troubleshooting.md#snapshotfailed
  - {alertname: DecreeSnapshotsFailing, eval_time: 32m, exp_alerts: []}

- name: a short outage of a subscription's endpoint is quiet
  interval: 1m
  input_series:
  - series: decree_operator_condition{engine="shop/policy", type="Subscriptions"}
    values: 1x10
  alert_rule_test:
  - {alertname: DecreeSubscriptionFailing, eval_time: 3m, exp_alerts: []}
  - alertname: DecreeSubscriptionFailing
    eval_time: 6m
    exp_alerts:
    - exp_labels: {severity: warning, engine: shop/policy}
      exp_annotations:
        summary: A subscription of engine shop/policy cannot send its events, or has passed over one.
        runbook: docs/troubleshooting.md#subscriptions

- name: one agent without Redis is enough
  interval: 1m
  input_series:
  - series: decree_crdt_redis_up{namespace="shop", pod="opa-0", engine="shop/policy", class="opa"}
    values: 1x15
  - series: decree_crdt_redis_up{namespace="shop", pod="opa-1", engine="shop/policy", class="opa"}
    values: 1 0 1 1 0x11
  alert_rule_test:
  - {alertname: DecreeRedisUnavailable, eval_time: 7m, exp_alerts: []}
  - alertname: DecreeRedisUnavailable
    eval_time: 10m
    exp_alerts:
    - exp_labels: {severity: warning, namespace: shop, engine: shop/policy}
      exp_annotations:
        summary: Agents of engine shop/policy cannot use Redis. Counters and sets are stale.
        runbook: docs/troubleshooting.md#redisunavailable

- name: a failover is quiet, and another namespace's leader does not hide a missing one
  interval: 1m
  input_series:
  - series: decree_raft_role{namespace="shop", pod="opa-0", engine="shop/policy", class="opa", role="leader"}
    values: 1 1 0x10
  - series: decree_raft_role{namespace="shop", pod="opa-1", engine="shop/policy", class="opa", role="leader"}
    values: 0 0 0 1 1 1 0x6
  - series: decree_raft_role{namespace="bank", pod="opa-0", engine="bank/policy", class="opa", role="leader"}
    values: 1x12
  alert_rule_test:
  - {alertname: DecreeNoLeader, eval_time: 2m, exp_alerts: []}
  - {alertname: DecreeNoLeader, eval_time: 4m, exp_alerts: []}
  - alertname: DecreeNoLeader
    eval_time: 8m
    exp_alerts:
    - exp_labels: {severity: critical, namespace: shop, engine: shop/policy}
      exp_annotations:
        summary: The group of engine shop/policy has no leader, so writes fail.
        runbook: docs/troubleshooting.md#noleader

- name: a leader that has lost both followers fires, and one that has lost one or never had any does not
  interval: 1m
  input_series:
  - series: decree_raft_role{namespace="shop", pod="opa-0", engine="shop/policy", class="opa", role="leader"}
    values: 1x25
  - series: decree_raft_role{namespace="shop", pod="opa-1", engine="shop/policy", class="opa", role="follower"}
    values: 1x4 stale _x14 1x5
  - series: decree_raft_role{namespace="shop", pod="opa-2", engine="shop/policy", class="opa", role="follower"}
    values: 1x9 0x15
  - series: decree_raft_role{namespace="single", pod="opa-0", engine="single/policy", class="opa", role="leader"}
    values: 1x25
  alert_rule_test:
  - {alertname: DecreeMajorityMissing, eval_time: 9m, exp_alerts: []}
  - alertname: DecreeMajorityMissing
    eval_time: 13m
    exp_alerts:
    - exp_labels: {severity: critical, namespace: shop, engine: shop/policy}
      exp_annotations:
        summary: Most voters of engine shop/policy are missing. Its leader cannot commit writes without them.
        runbook: docs/troubleshooting.md#noleader
  - {alertname: DecreeMajorityMissing, eval_time: 22m, exp_alerts: []}

- name: a new loss fires, and an old one does not
  interval: 1m
  input_series:
  - series: decree_raft_ingest_lost_total{namespace="shop", pod="opa-0", engine="shop/policy", class="opa"}
    values: 4x19 6x30
  alert_rule_test:
  - {alertname: DecreeProposalsLost, eval_time: 19m, exp_alerts: []}
  - alertname: DecreeProposalsLost
    eval_time: 21m
    exp_alerts:
    - exp_labels: {severity: critical, namespace: shop, engine: shop/policy}
      exp_annotations:
        summary: Engine shop/policy has lost proposals from Kafka, because they expired or were too large.
        runbook: docs/troubleshooting.md#ingeststalled
  - {alertname: DecreeProposalsLost, eval_time: 40m, exp_alerts: []}

- name: lasting overload fires once for a class and clears, and a spike does not fire
  interval: 1m
  input_series:
  - series: decree_overloaded{namespace="shop", engine="shop/policy", class="opa", pod="opa-0"}
    values: 0 1 0x7 1x9 0x10
  - series: decree_overloaded{namespace="shop", engine="shop/policy", class="opa", pod="opa-1"}
    values: 0x9 1x9 0x10
  alert_rule_test:
  - {alertname: DecreeOverloaded, eval_time: 6m, exp_alerts: []}
  - alertname: DecreeOverloaded
    eval_time: 16m
    exp_alerts:
    - exp_labels: {severity: warning, namespace: shop, engine: shop/policy, class: opa}
      exp_annotations:
        summary: Class opa of engine shop/policy gets more commands than it can apply. More pods do not help.
        runbook: docs/troubleshooting.md#overloaded
  - {alertname: DecreeOverloaded, eval_time: 23m, exp_alerts: []}

- name: a reason fires once, whether the sidecars or the operator report it
  interval: 1m
  input_series:
  - series: decree_trouble{namespace="shop", pod="a", engine="shop/policy", reason="EventsStalled"}
    values: 1x19 stale
  - series: decree_operator_reason{pod="decree-0", engine="shop/policy", group="NotServing", ready="true", reason="EventsStalled"}
    values: 1x19 stale
  - series: decree_trouble{namespace="shop", pod="a", engine="shop/policy", reason="UnreplicatedWrites"}
    values: 1x19 stale
  - series: decree_operator_reason{pod="decree-0", engine="shop/policy", group="DataAtRisk", ready="true", reason="ArchiveStalled"}
    values: 1x19 stale
  # Other alerts cover these two.
  - series: decree_operator_reason{pod="decree-0", engine="shop/new", group="NotServing", ready="false", reason="SecretMissing"}
    values: 1x30
  - series: decree_trouble{namespace="shop", pod="b", engine="shop/new", reason="ApplicationUnreachable"}
    values: 1x30
  - series: decree_replica_state{namespace="shop", pod="b", engine="shop/new", state="running"}
    values: 0x30
  alert_rule_test:
  - alertname: DecreeNotServing
    eval_time: 11m
    exp_alerts:
    - exp_labels: {severity: warning, engine: shop/policy, reason: EventsStalled}
      exp_annotations:
        summary: Requests or events of engine shop/policy fail or wait (EventsStalled).
        runbook: docs/troubleshooting.md#index
  - alertname: DecreeCopiesDiffer
    eval_time: 7m
    exp_alerts:
    - exp_labels: {severity: critical, engine: shop/policy, reason: UnreplicatedWrites}
      exp_annotations:
        summary: A result of engine shop/policy can be wrong (UnreplicatedWrites).
        runbook: docs/troubleshooting.md#index
  - alertname: DecreeDataAtRisk
    eval_time: 16m
    exp_alerts:
    - exp_labels: {severity: warning, engine: shop/policy, reason: ArchiveStalled}
      exp_annotations:
        summary: The next failure of engine shop/policy could lose something (ArchiveStalled).
        runbook: docs/troubleshooting.md#index
  - {alertname: DecreeNotServing, eval_time: 22m, exp_alerts: []}
  - {alertname: DecreeCopiesDiffer, eval_time: 22m, exp_alerts: []}
  - {alertname: DecreeDataAtRisk, eval_time: 22m, exp_alerts: []}

- name: a rollout that takes eight minutes for each pod fires nothing, but a voter that then stays missing does
  interval: 1m
  input_series:
  - {series: 'decree_operator_engines{pod="decree-0"}', values: 1x90}
  - {series: 'decree_operator_agents{pod="decree-0", engine="shop/policy"}', values: 3x90}
  - {series: 'decree_operator_webhook_trusted{pod="decree-0"}', values: 1x90}
  - {series: 'decree_operator_reason{pod="decree-0", engine="shop/policy", group="DataAtRisk", ready="true", reason="BelowVoters"}', values: _x20 1x70}
  - {series: 'decree_operator_reason{pod="decree-0", engine="shop/policy", group="Advice", ready="true", reason="PodsOutdated"}', values: _x20 1x24 stale}
  - {series: 'up{job="decree-sidecar", namespace="shop", pod="a"}', values: 1x90}
  - {series: 'decree_replica_state{namespace="shop", pod="a", engine="shop/policy", instance="old", state="running"}', values: 1x19 stale}
  - {series: 'decree_trouble{namespace="shop", pod="a", engine="shop/policy", instance="old", reason="Draining"}', values: _x19 1 stale}
  - {series: 'decree_replica_state{namespace="shop", pod="a", engine="shop/policy", instance="new", state="running"}', values: _x20 0x6 1x63}
  - {series: 'decree_trouble{namespace="shop", pod="a", engine="shop/policy", instance="new", reason="ApplicationUnreachable"}', values: _x20 1x7 stale}
  - {series: 'decree_trouble{namespace="shop", pod="a", engine="shop/policy", instance="new", reason="CatchingUp"}', values: _x20 1x6 stale}
  - {series: 'up{job="decree-sidecar", namespace="shop", pod="b"}', values: 1x90}
  - {series: 'decree_replica_state{namespace="shop", pod="b", engine="shop/policy", instance="old", state="running"}', values: 1x27 stale}
  - {series: 'decree_trouble{namespace="shop", pod="b", engine="shop/policy", instance="old", reason="Draining"}', values: _x27 1 stale}
  - {series: 'decree_replica_state{namespace="shop", pod="b", engine="shop/policy", instance="new", state="running"}', values: _x28 0x6 1x55}
  - {series: 'decree_trouble{namespace="shop", pod="b", engine="shop/policy", instance="new", reason="ApplicationUnreachable"}', values: _x28 1x7 stale}
  - {series: 'decree_trouble{namespace="shop", pod="b", engine="shop/policy", instance="new", reason="CatchingUp"}', values: _x28 1x6 stale}
  - {series: 'up{job="decree-sidecar", namespace="shop", pod="c"}', values: 1x90}
  - {series: 'decree_replica_state{namespace="shop", pod="c", engine="shop/policy", instance="old", state="running"}', values: 1x35 stale}
  - {series: 'decree_trouble{namespace="shop", pod="c", engine="shop/policy", instance="old", reason="Draining"}', values: _x35 1 stale}
  - {series: 'decree_replica_state{namespace="shop", pod="c", engine="shop/policy", instance="new", state="running"}', values: _x36 0x6 1x47}
  - {series: 'decree_trouble{namespace="shop", pod="c", engine="shop/policy", instance="new", reason="ApplicationUnreachable"}', values: _x36 1x7 stale}
  - {series: 'decree_trouble{namespace="shop", pod="c", engine="shop/policy", instance="new", reason="CatchingUp"}', values: _x36 1x6 stale}
  promql_expr_test:
  - {expr: 'max_over_time(ALERTS{alertstate="firing"}[1h])', eval_time: 50m, exp_samples: []}
  alert_rule_test:
  - alertname: DecreeDataAtRisk
    eval_time: 65m
    exp_alerts:
    - exp_labels: {severity: warning, engine: shop/policy, reason: BelowVoters}
      exp_annotations:
        summary: The next failure of engine shop/policy could lose something (BelowVoters).
        runbook: docs/troubleshooting.md#index

- name: dedicated voters fire nothing while the workload runs or is scaled to zero, or while they restart in turn
  interval: 1m
  input_series:
  - {series: 'decree_operator_engines{pod="decree-0"}', values: 1x60}
  - {series: 'decree_operator_agents{pod="decree-0", engine="shop/policy"}', values: 1x29 0x30}
  - {series: 'up{job="decree-sidecar", namespace="shop", pod="a"}', values: 1x29 stale}
  - {series: 'decree_replica_state{job="decree-sidecar", namespace="shop", pod="a", engine="shop/policy", class="opa", state="running"}', values: 1x29 stale}
  - {series: 'decree_raft_role{job="decree-sidecar", namespace="shop", pod="a", engine="shop/policy", class="opa", role="leader"}', values: 0x29 stale}
  - {series: 'up{job="decree-voter", namespace="shop", pod="decree-raft-policy-0"}', values: 1x21 0 1x37}
  - {series: 'up{job="decree-voter", namespace="shop", pod="decree-raft-policy-1"}', values: 1x19 0 1x39}
  - {series: 'up{job="decree-voter", namespace="shop", pod="decree-raft-policy-2"}', values: 1x20 0 1x38}
  - {series: 'decree_raft_role{job="decree-voter", namespace="shop", pod="decree-raft-policy-0", engine="shop/policy", role="leader"}', values: 1x21 stale 0x37}
  - {series: 'decree_raft_role{job="decree-voter", namespace="shop", pod="decree-raft-policy-0", engine="shop/policy", role="follower"}', values: 0x21 stale 1x37}
  - {series: 'decree_raft_role{job="decree-voter", namespace="shop", pod="decree-raft-policy-1", engine="shop/policy", role="leader"}', values: 0x19 stale 0 1x38}
  - {series: 'decree_raft_role{job="decree-voter", namespace="shop", pod="decree-raft-policy-1", engine="shop/policy", role="follower"}', values: 1x19 stale 1 0x38}
  - {series: 'decree_raft_role{job="decree-voter", namespace="shop", pod="decree-raft-policy-2", engine="shop/policy", role="follower"}', values: 1x20 stale 1x38}
  - {series: 'decree_operator_reason{pod="decree-0", engine="shop/policy", group="DataAtRisk", ready="true", reason="BelowVoters"}', values: _x20 1x2 stale}
  promql_expr_test:
  - {expr: 'max_over_time(ALERTS{alertstate="firing"}[1h])', eval_time: 60m, exp_samples: []}

- name: a dedicated voter that stays down fires, although an autoscaler keeps adding pods
  interval: 1m
  input_series:
  - {series: 'up{job="decree-voter", namespace="shop", pod="decree-raft-policy-0"}', values: 1x30}
  - {series: 'up{job="decree-voter", namespace="shop", pod="decree-raft-policy-1"}', values: 1 0x29}
  - {series: 'decree_raft_role{job="decree-voter", namespace="shop", pod="decree-raft-policy-0", engine="shop/policy", role="leader"}', values: 1x30}
  - {series: 'decree_operator_reason{pod="decree-0", engine="shop/policy", group="DataAtRisk", ready="true", reason="BelowVoters"}', values: _ 1x29}
  - {series: 'decree_replica_state{job="decree-sidecar", namespace="shop", pod="a", engine="shop/policy", state="running"}', values: 1x30}
  - {series: 'decree_replica_state{job="decree-sidecar", namespace="shop", pod="b", engine="shop/policy", state="running"}', values: _x10 1x20}
  alert_rule_test:
  - {alertname: DecreeVoterDown, eval_time: 3m, exp_alerts: []}
  - alertname: DecreeVoterDown
    eval_time: 8m
    exp_alerts:
    - exp_labels: {severity: warning, namespace: shop, pod: decree-raft-policy-1}
      exp_annotations:
        summary: Dedicated voter shop/decree-raft-policy-1 cannot be scraped.
        runbook: docs/troubleshooting.md#belowvoters
  - {alertname: DecreeAgentDown, eval_time: 8m, exp_alerts: []}
  - alertname: DecreeDataAtRisk
    eval_time: 20m
    exp_alerts:
    - exp_labels: {severity: warning, engine: shop/policy, reason: BelowVoters}
      exp_annotations:
        summary: The next failure of engine shop/policy could lose something (BelowVoters).
        runbook: docs/troubleshooting.md#index
