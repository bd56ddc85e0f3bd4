{{- include "zabkeeper.quoteNumbers" (list .Values "") }}
{{- include "zabkeeper.validateValues" . }}
{{- include "zabkeeper.validateUpgrade" . }}
{{- $pod := include "zabkeeper.pod" . }}
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "zabkeeper.metadata" (list . "" (dict "checksum/pod" (sha256sum $pod))) | nindent 2 }}
spec:
  replicas: {{ int .Values.replicaCount }}
  serviceName: {{ include "zabkeeper.fullname" . }}-headless
  # A node is ready only together with a majority, so no pod may wait for the previous one.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "zabkeeper.selector" . | nindent 6 }}
  template: {{- $pod | nindent 4 }}
  {{- with include "zabkeeper.claims" . }}
  volumeClaimTemplates: {{- trim . | nindent 4 }}
  {{- end }}
