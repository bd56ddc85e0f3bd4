{{- if and .Values.pdb.create (gt (int .Values.replicaCount) 1) }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "zabkeeper.metadata" (list . "") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "zabkeeper.selector" . | nindent 6 }}
{{- end }}
