{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "zabkeeper.metadata" (list . "") | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "zabkeeper.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # All ports, because ZooKeeper's servers need other ones until a takeover has replaced them.
    - from:
        - podSelector:
            matchLabels: {{- include "zabkeeper.selector" . | nindent 14 }}
    - ports:
        {{- range include "zabkeeper.clientPorts" . | fromYaml }}
        - port: {{ . }}
        {{- end }}
      {{- if not .Values.networkPolicy.allowExternal }}
      from:
        - podSelector:
            matchLabels:
              {{ include "zabkeeper.fullname" . }}-client: "true"
      {{- end }}
    {{- if .Values.metrics.enabled }}
    - ports:
        - port: {{ int .Values.metrics.containerPort }}
        - port: 5004
    {{- end }}
    {{- with .Values.networkPolicy.extraIngress }}{{ toYaml . | nindent 4 }}{{ end }}
{{- end }}
