{{- $metrics := .Values.metrics }}
{{- $monitor := $metrics.serviceMonitor }}
{{- $selector := set (include "zabkeeper.selector" . | fromYaml) "app.kubernetes.io/component" "metrics" }}
{{- if $metrics.enabled }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "zabkeeper.fullname" . }}-metrics
  namespace: {{ quote .Release.Namespace }}
  labels: {{- merge (deepCopy $selector) (include "zabkeeper.labels" . | fromYaml) | toYaml | nindent 4 }}
  annotations:
    prometheus.io/scrape: "true"
    prometheus.io/port: {{ int $metrics.containerPort | quote }}
spec:
  # The pods that are not ready are those that the alerts are about.
  publishNotReadyAddresses: true
  selector: {{- include "zabkeeper.selector" . | nindent 4 }}
  ports:
    - {name: http-metrics, port: {{ int $metrics.containerPort }}, targetPort: metrics}
    - {name: http-admin, port: 5004, targetPort: admin}
{{- if $monitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "zabkeeper.fullname" . }}
  namespace: {{ $monitor.namespace | default .Release.Namespace | quote }}
  {{- $labels := merge dict ($monitor.labels | default dict) ($monitor.additionalLabels | default dict) }}
  labels: {{- merge $labels (include "zabkeeper.labels" . | fromYaml) | toYaml | nindent 4 }}
spec:
  namespaceSelector: {matchNames: [{{ quote .Release.Namespace }}]}
  selector: {matchLabels: {{ toJson $selector }}}
  endpoints:
    {{- range list "http-metrics" "http-admin" }}
    - port: {{ . }}
      {{- range $key := list "interval" "scrapeTimeout" }}
      {{- with get $monitor $key }}
      {{ $key }}: {{ quote . }}
      {{- end }}
      {{- end }}
    {{- end }}
{{- end }}
{{- else if $monitor.enabled }}
{{- fail "metrics.serviceMonitor.enabled needs metrics.enabled" }}
{{- end }}
