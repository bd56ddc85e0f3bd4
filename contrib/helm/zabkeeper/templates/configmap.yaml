{{- $config := print (include "zabkeeper.config" .) "\n" (include "zabkeeper.servers" .) | trim }}
{{- /* Helm shows no notes under `helm template`, or for the dependency of another chart. */}}
{{- with include "zabkeeper.withoutEffect" . }}
# {{ replace "\n" "\n# " . }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "zabkeeper.metadata" (list . "-zabkeeper" nil) | nindent 2 }}
data:
  zoo.cfg: |
    {{- $config | nindent 4 }}
  settings.json: |
    {{- include "zabkeeper.settings" . | nindent 4 }}
  servers.cfg: |
    {{- regexFindAll "(?m)^[ \t]*server\\..*$" $config -1 | join "\n" | nindent 4 }}
  checksum: {{ include "zabkeeper.checksum" . | quote }}
  {{- if .Values.restore }}
  wait-for-backup: ""
  {{- end }}
  {{- range list "start" "restore" "probe" }}
  {{ . }}: |
    {{- $.Files.Get . | trim | nindent 4 }}
  {{- end }}
