# Extends the built-in view, edit and admin roles to engines and groups.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "decree.name" . }}-view
  labels:
    {{- include "decree.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
- apiGroups: [decree.dev]
  resources: [decisionengines, decisionengines/status, consensusgroups, consensusgroups/status]
  verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "decree.name" . }}-edit
  labels:
    {{- include "decree.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
- apiGroups: [decree.dev]
  resources: [decisionengines, consensusgroups]
  verbs: [create, update, patch, delete, deletecollection]
