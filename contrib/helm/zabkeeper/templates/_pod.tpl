{{- /* Is empty if the platform assigns the ids of the user and the groups. */}}
{{- define "zabkeeper.setsIds" -}}
{{- $adapts := dig "compatibility" "openshift" "adaptSecurityContext" "auto" (.Values.global | default dict) }}
{{- $isOpenShift := and (eq $adapts "auto") (.Capabilities.APIVersions.Has "security.openshift.io/v1") }}
{{- if not (or $isOpenShift (eq $adapts "force")) }}true{{ end }}
{{- end }}

{{- /* The fields that the pods of the servers share with that of the test. */}}
{{- define "zabkeeper.commonPodSpec" -}}
{{- $account := .Values.serviceAccount | default dict }}
{{- $security := .Values.podSecurityContext | default dict -}}
# Without this field, an upgrade would keep the account of the previous chart, which Helm deletes.
serviceAccountName: {{ and (not $account.create) $account.name | default "default" | quote }}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  {{- with and (include "zabkeeper.setsIds" .) $security.enabled (int $security.fsGroup) }}
  fsGroup: {{ . }}
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- with concat ((.Values.global).imagePullSecrets | default list) (.Values.image.pullSecrets | default list) }}
imagePullSecrets:
  {{- range . }}
  - name: {{ if kindIs "map" . }}{{ quote .name }}{{ else }}{{ quote . }}{{ end }}
  {{- end }}
{{- end }}
{{- range $key := list "nodeSelector" "tolerations" "schedulerName" "hostAliases" "dnsPolicy" "dnsConfig" }}
{{- with get $.Values $key }}
{{ $key }}: {{- include "zabkeeper.render" (list $ .) | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}

{{- define "zabkeeper.commonContainerSpec" -}}
{{- $security := .Values.containerSecurityContext | default dict -}}
image: {{ include "zabkeeper.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy | default "IfNotPresent" }}
securityContext:
  {{- range $key := list "runAsUser" "runAsGroup" }}
  {{- with and (include "zabkeeper.setsIds" $) $security.enabled (get $security $key | int) }}
  {{ $key }}: {{ . }}
  {{- end }}
  {{- end }}
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{- /* The Secrets, as a map from the names of their volumes. Each is mounted at /NAME. */}}
{{- define "zabkeeper.secrets" -}}
{{- range $volume, $secret := dict "certs" .Values.certificates.secretName "jaas" .Values.jaas.secretName }}
{{- with $secret }}
{{ $volume }}: {{ quote . }}
{{- end }}
{{- end }}
{{- end }}

{{- define "zabkeeper.env" -}}
{{- $own := dict "ZOO_DATA_DIR" (include "zabkeeper.dataDir" .) "MOUNT_PATH" .Values.persistence.mountPath
  "MIN_SERVER_ID" (int .Values.minServerId) "CONFIG_CHECKSUM" (include "zabkeeper.checksum" .)
  "RELEASE_NAMESPACE" .Release.Namespace "ZABKEEPER_CONFIG" "/tmp/config/zoo.cfg" "JVMFLAGS" (.Values.jvmFlags | default "") }}
{{- if .Values.jaas.secretName }}
{{- $_ := set $own "SERVER_JVMFLAGS" "-Djava.security.auth.login.config=/jaas/jaas.conf" }}
{{- end }}
{{- /* The later of two equal names would win, but a server-side apply refuses them. */}}
{{- range .Values.extraEnvVars | default list }}{{ $_ := unset $own (toString .name) }}{{ end }}
{{- range $name, $value := $own }}
- {name: {{ $name }}, value: {{ quote $value }}}
{{- end }}
{{- with .Values.extraEnvVars }}{{ toYaml . | nindent 0 }}{{ end }}
{{- end }}

{{- /* The template of the servers' pods. */}}
{{- define "zabkeeper.pod" -}}
{{- $persistence := .Values.persistence }}
{{- $secrets := include "zabkeeper.secrets" . | fromYaml }}
{{- $labels := include "zabkeeper.render" (list . .Values.podLabels) | fromYaml }}
{{- $checksum := dict "checksum/zabkeeper" (include "zabkeeper.checksum" .) -}}
metadata:
  labels: {{- merge (include "zabkeeper.labels" . | fromYaml) $labels | toYaml | nindent 4 }}
  annotations: {{- merge $checksum (.Values.podAnnotations | default dict) | toYaml | nindent 4 }}
spec:
  {{- include "zabkeeper.commonPodSpec" . | nindent 2 }}
  terminationGracePeriodSeconds: 300
  {{- if .Values.affinity }}
  affinity: {{- include "zabkeeper.render" (list . .Values.affinity) | nindent 4 }}
  {{- else }}
  {{- $selector := dict "matchLabels" (include "zabkeeper.selector" . | fromYaml) }}
  affinity:
    podAntiAffinity:
      {{- if eq (toString .Values.podAntiAffinityPreset) "hard" }}
      requiredDuringSchedulingIgnoredDuringExecution:
        - {topologyKey: kubernetes.io/hostname, labelSelector: {{ toJson $selector }}}
      {{- end }}
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {{ toJson $selector }}}
        - weight: 50
          podAffinityTerm: {topologyKey: topology.kubernetes.io/zone, labelSelector: {{ toJson $selector }}}
  {{- end }}
  {{- range $key := list "topologySpreadConstraints" "priorityClassName" }}
  {{- with get $.Values $key }}
  {{ $key }}: {{- include "zabkeeper.render" (list $ .) | nindent 4 }}
  {{- end }}
  {{- end }}
  containers:
    - name: zookeeper
      {{- include "zabkeeper.commonContainerSpec" . | nindent 6 }}
      resources: {{ include "zabkeeper.resources" . }}
      command: [bash, /conf/start, {{ if .Values.revert }}revert{{ else }}start-foreground{{ end }}]
      env: {{- include "zabkeeper.env" . | trim | nindent 8 }}
      ports:
        {{- range $name, $port := include "zabkeeper.clientPorts" . | fromYaml }}
        - {name: {{ $name }}, containerPort: {{ $port }}}
        {{- end }}
        - {name: follower, containerPort: 2888}
        - {name: election-udp, containerPort: 3888, protocol: UDP}
        - {name: native, containerPort: 5003}
        - {name: admin, containerPort: 5004}
        {{- if .Values.metrics.enabled }}
        - {name: metrics, containerPort: {{ int .Values.metrics.containerPort }}}
        {{- end }}
      {{- if .Values.revert }}
      readinessProbe:
        exec: {command: [test, -e, /tmp/reverted]}
        periodSeconds: 1
      {{- else }}
      readinessProbe:
        httpGet: {path: /readyz, port: admin}
        # The next pod may stop only when the others know the new address of this one. minReadySeconds would not
        # do: evictions ignore it, and so do rollouts with Parallel in many releases of Kubernetes.
        initialDelaySeconds: {{ add .Values.dnsCacheSeconds 10 }}
        periodSeconds: 2
        timeoutSeconds: 5
      # /livez also passes while the node loads its data or waits for the others. The annotation zabkeeper/stop lets
      # the probe fail, and the restarted container then waits. The script is not in the ConfigMap, because a rollback
      # could take it from all pods at once.
      livenessProbe:
        exec:
          command:
            - sh
            - -c
            - >-
              test -e /tmp/no-node ||
              { ! grep -qx true /pod/stop && curl -fsS --noproxy '*' --max-time 5 http://127.0.0.1:5004/livez; }
        timeoutSeconds: 10
        terminationGracePeriodSeconds: 10
      lifecycle:
        # Kubernetes stops surplus pods at once, but needs up to 90 s to pass the new zoo.cfg to the others. Until
        # then, the surplus ones are still voters, so they keep running. Their nodes exit when they are removed.
        preStop:
          exec: {command: [bash, -c, '[ "${HOSTNAME##*-}" -lt 3 ] || [ -e /tmp/no-node ] || sleep 100']}
      {{- end }}
      volumeMounts:
        - {name: data, mountPath: {{ quote $persistence.mountPath }}}
        {{- with .Values.dataLogDir }}
        - {name: {{ quote $persistence.dataLogDir.name }}, mountPath: {{ quote . }}}
        {{- end }}
        - {name: conf, mountPath: /conf}
        - {name: pod, mountPath: /pod}
        - {name: tmp, mountPath: /tmp}
        {{- range $volume, $_ := $secrets }}
        - {name: {{ $volume }}, mountPath: /{{ $volume }}}
        {{- end }}
        {{- with .Values.extraVolumeMounts }}{{ include "zabkeeper.render" (list $ .) | nindent 8 }}{{ end }}
  volumes:
    - {name: conf, configMap: {name: {{ include "zabkeeper.fullname" . }}-zabkeeper}}
    - {name: pod, downwardAPI: {items: [{path: stop, fieldRef: {fieldPath: "metadata.annotations['zabkeeper/stop']"}}]}}
    - {name: tmp, emptyDir: {}}
    {{- range $volume, $secret := $secrets }}
    - {name: {{ $volume }}, secret: {secretName: {{ quote $secret }}, defaultMode: 288}}
    {{- end }}
    {{- if not $persistence.enabled }}
    - {name: data, emptyDir: {}}
    {{- if .Values.dataLogDir }}
    - {name: {{ quote $persistence.dataLogDir.name }}, emptyDir: {}}
    {{- end }}
    {{- else if $persistence.existingClaim }}
    - {name: data, persistentVolumeClaim: {claimName: {{ tpl $persistence.existingClaim . | quote }}}}
    {{- end }}
    {{- with .Values.extraVolumes }}{{ include "zabkeeper.render" (list $ .) | nindent 4 }}{{ end }}
{{- end }}
