{{- /* files/crds.yaml is the exact output of `decree-operator crds`. This template only adds labels and annotations. */}}
{{- range $document := regexSplit "(?m)^---\n" (.Files.Get "files/crds.yaml") -1 }}
{{- $crd := fromYaml $document }}
{{- if $crd.kind }}
{{- $labels := dict "app.kubernetes.io/name" $.Chart.Name "app.kubernetes.io/part-of" "decree" "app.kubernetes.io/version" $.Chart.AppVersion "app.kubernetes.io/managed-by" $.Release.Service }}
{{- $_ := set $crd.metadata "labels" (merge (default dict $crd.metadata.labels) $labels) }}
{{- if $.Values.keep }}
{{- $_ := set $crd.metadata "annotations" (merge (default dict $crd.metadata.annotations) (dict "helm.sh/resource-policy" "keep")) }}
{{- end }}
---
{{ toYaml $crd }}
{{- end }}
{{- end }}
