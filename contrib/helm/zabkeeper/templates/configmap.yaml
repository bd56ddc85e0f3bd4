{{- include "zabkeeper.validate" . }}
{{- $name := include "zabkeeper.fullname" . }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "zabkeeper.metadata" (list . "-zabkeeper") | nindent 2 }}
data:
  zoo.cfg: |
    {{- include "zabkeeper.config" . | nindent 4 }}
    {{- range until (int .Values.replicaCount) }}
    server.{{ add . $.Values.minServerId }}={{ $name }}-{{ . }}.{{ include "zabkeeper.domain" $ }}:2888:3888
    {{- end }}
  settings.json: |
    {{- include "zabkeeper.settings" . | nindent 4 }}
  start: |
    {{- .Files.Get "start" | nindent 4 }}
