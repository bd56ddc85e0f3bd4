{{- $pdb := .Values.pdb }}
{{- $replicas := int .Values.replicaCount }}
{{- if and $pdb.create (gt $replicas 1) }}
{{- /* The values can forbid all evictions, but never allow more than one. */}}
{{- $minAvailable := $pdb.minAvailable | default 0 | toString }}
{{- if hasSuffix "%" $minAvailable }}
{{- $minAvailable = divf (mul (trimSuffix "%" $minAvailable) $replicas) 100 | ceil }}
{{- end }}
{{- $forbidsEvictions := or (ge (int $minAvailable) $replicas) (has (toString $pdb.maxUnavailable) (list "0" "0%")) }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "zabkeeper.metadata" (list . "" nil) | nindent 2 }}
spec:
  maxUnavailable: {{ $forbidsEvictions | ternary 0 1 }}
  selector:
    matchLabels: {{- include "zabkeeper.selector" . | nindent 6 }}
{{- end }}
