{{- $metrics := .Values.metrics }}
{{- $monitor := $metrics.serviceMonitor | default dict }}
{{- $selector := set (include "zabkeeper.selector" . | fromYaml) "app.kubernetes.io/component" "metrics" }}
{{- if $metrics.enabled }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "zabkeeper.fullname" . }}-metrics
  namespace: {{ quote .Release.Namespace }}
  labels: {{- merge (deepCopy $selector) (include "zabkeeper.labels" . | fromYaml) | toYaml | nindent 4 }}
  {{- $annotations := include "zabkeeper.render" (list . ($metrics.service).annotations) | fromYaml }}
  {{- $defaults := dict "prometheus.io/scrape" "true" "prometheus.io/port" (int $metrics.containerPort | toString) }}
  annotations: {{ merge $annotations $defaults (.Values.commonAnnotations | default dict) | toJson }}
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
  {{- $labels := merge dict ($monitor.labels | default dict) ($monitor.additionalLabels | default dict) ($monitor.selector | default dict) }}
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
{{- end }}
