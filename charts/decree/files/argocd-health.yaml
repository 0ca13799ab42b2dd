# Argo CD health checks for DecisionEngine and ConsensusGroup. Merge them into argocd-cm:
#
#   kubectl -n argocd patch configmap argocd-cm --type merge --patch-file argocd-health.yaml
#
# A sync wave waits until its objects are Healthy, and the pods may be in a later wave. The checks therefore never wait
# for pods, and report a problem of the pods only in the message: its fix is often a change to the workload.
#
# Argo CD runs these scripts without Lua's string library.
apiVersion: v1
kind: ConfigMap
metadata:
  name: argocd-cm
data:
  resource.customizations.health.decree.dev_DecisionEngine: |
    local status = obj.status or {}
    local active, warnings, ready = {}, {}, nil
    for _, condition in ipairs(status.conditions or {}) do
      if condition.type == "Ready" then
        ready = condition
      elseif condition.type == "Subscriptions" then
        if condition.status ~= "True" then
          table.insert(warnings, condition.type)
        end
      elseif condition.status == "True" and condition.type ~= "Paced" then
        active[condition.type] = condition
        table.insert(warnings, condition.type)
      end
    end
    local function because(health, condition)
      return {status = health, message = condition.reason .. ": " .. (condition.message or "")}
    end

    -- The operator does not update observedGeneration during a pause.
    if active.Paused then
      return because("Suspended", active.Paused)
    end
    if ready == nil or status.observedGeneration ~= obj.metadata.generation then
      return {status = "Progressing", message = "Waiting for the operator to reconcile this spec."}
    end
    if active.Stalled then
      return because("Degraded", active.Stalled)
    end
    -- Recovery needs a running pod. If it also needs approval, the group is Degraded.
    local pods = status.agents and status.agents.total or 0
    if ready.reason == "GroupNotReady" and active.QuorumLost and pods == 0 then
      return because("Healthy", active.QuorumLost)
    end
    if ready.status ~= "True" then
      return because("Progressing", ready)
    end
    -- The engine stays Ready while the operator provisions a changed spec.
    if active.Reconciling then
      return because("Progressing", active.Reconciling)
    end
    if #warnings > 0 then
      return {status = "Healthy", message = "Provisioned, with warnings: " .. table.concat(warnings, ", ")}
    end
    return because("Healthy", ready)
  resource.customizations.health.decree.dev_ConsensusGroup: |
    local status = obj.status or {}
    local active, ready, quorum = {}, nil, nil
    for _, condition in ipairs(status.conditions or {}) do
      if condition.type == "Ready" then
        ready = condition
      elseif condition.type == "Quorum" then
        quorum = condition
      elseif condition.status == "True" then
        active[condition.type] = condition
      end
    end
    local function because(health, condition)
      return {status = health, message = condition.reason .. ": " .. (condition.message or "")}
    end

    -- The operator does not update observedGeneration during a pause.
    if active.Paused then
      return because("Suspended", active.Paused)
    end
    if ready == nil or status.observedGeneration ~= obj.metadata.generation then
      return {status = "Progressing", message = "Waiting for the operator to reconcile this spec."}
    end
    if active.Stalled then
      return because("Degraded", active.Stalled)
    end
    -- A later wave may bring the engine, or the pods that an automatic recovery needs.
    if ready.reason == "NotNamed" or ready.reason == "QuorumLost" then
      return because("Healthy", ready)
    end
    if ready.status ~= "True" then
      return because("Progressing", ready)
    end
    -- A quorum and membership changes need pods, so Quorum=False and Reconciling do not hold up the wave.
    return because("Healthy", quorum or ready)
