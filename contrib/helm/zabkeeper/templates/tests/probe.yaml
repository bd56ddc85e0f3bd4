{{- /* Helm renders this file first, so the values are checked and their numbers quoted before any template uses them. */}}
{{- include "zabkeeper.quoteNumbers" (list .Values "") }}
{{- include "zabkeeper.validateValues" . }}
{{- $name := include "zabkeeper.fullname" . }}
{{- $secrets := include "zabkeeper.secrets" . | fromYaml }}
{{- $port := get (include "zabkeeper.clientPorts" . | fromYaml) "client" | default 3181 }}
{{- /* With the servers' labels, the pod would count for their Services and their disruption budget. */}}
{{- $labels := dict "app.kubernetes.io/name" "zabkeeper-test" "app.kubernetes.io/component" "test" (print $name "-client") "true" }}
apiVersion: v1
kind: Pod
metadata:
  # A pod cannot be changed, so tools that apply the output of `helm template` need a new name for a new content.
  name: {{ $name }}-test-{{ include "zabkeeper.pod" . | sha256sum | trunc 5 }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- merge $labels (include "zabkeeper.labels" . | fromYaml) | toYaml | nindent 4 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  {{- include "zabkeeper.commonPodSpec" . | nindent 2 }}
  restartPolicy: Never
  containers:
    - name: probe
      {{- include "zabkeeper.commonContainerSpec" . | nindent 6 }}
      resources: {requests: {cpu: 100m, memory: 128Mi}, limits: {cpu: 250m, memory: 128Mi}}
      command:
        - bash
        - /conf/probe
        - {{ $name }}:{{ $port }}
        {{- range ((.Values.settings | default dict).Tls).NodeNames }}{{ if not (contains "://" .) }}
        - {{ quote . }}
        {{- end }}{{ end }}
      volumeMounts:
        - {name: conf, mountPath: /conf}
        {{- range $volume, $_ := $secrets }}
        - {name: {{ $volume }}, mountPath: /{{ $volume }}}
        {{- end }}
  volumes:
    - {name: conf, configMap: {name: {{ $name }}-zabkeeper}}
    {{- range $volume, $secret := $secrets }}
    - {name: {{ $volume }}, secret: {secretName: {{ quote $secret }}, defaultMode: 288}}
    {{- end }}
