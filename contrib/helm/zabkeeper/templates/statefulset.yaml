{{- $persistence := .Values.persistence }}
{{- $global := .Values.global | default dict }}
{{- $adapts := dig "compatibility" "openshift" "adaptSecurityContext" "auto" $global }}
{{- $isOpenShift := and (eq $adapts "auto") (.Capabilities.APIVersions.Has "security.openshift.io/v1") }}
{{- $setsIds := not (or $isOpenShift (eq $adapts "force")) }}
{{- $account := .Values.serviceAccount | default dict }}
{{- $volumes := dict "data" $persistence.size }}
{{- if .Values.dataLogDir }}{{ $_ := set $volumes $persistence.dataLogDir.name $persistence.dataLogDir.size }}{{ end }}
{{- /* Without the servers, so that a change of replicaCount restarts no pod. */}}
{{- $checksum := print (include "zabkeeper.config" .) (include "zabkeeper.settings" .) (.Files.Get "start") | sha256sum }}
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "zabkeeper.metadata" (list . "") | nindent 2 }}
spec:
  replicas: {{ int .Values.replicaCount }}
  serviceName: {{ include "zabkeeper.fullname" . }}-headless
  # A node is ready only together with a majority, so no pod may wait for the previous one.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "zabkeeper.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "zabkeeper.labels" . | fromYaml) (.Values.podLabels | default dict) | toYaml | nindent 8 }}
      annotations: {{- merge (dict "checksum/zabkeeper" $checksum) (.Values.podAnnotations | default dict) | toYaml | nindent 8 }}
    spec:
      # Without this field, an upgrade would keep the account of the previous chart, which Helm deletes.
      serviceAccountName: {{ and (not $account.create) $account.name | default "default" | quote }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 300
      securityContext:
        runAsNonRoot: true
        {{- with and $setsIds (.Values.podSecurityContext).enabled (.Values.podSecurityContext).fsGroup }}
        fsGroup: {{ int . }}
        {{- end }}
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      {{- with concat ($global.imagePullSecrets | default list) (.Values.image.pullSecrets | default list) }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ if kindIs "map" . }}{{ quote .name }}{{ else }}{{ quote . }}{{ end }}
        {{- end }}
      {{- end }}
      {{- if .Values.affinity }}
      affinity: {{- toYaml .Values.affinity | nindent 8 }}
      {{- else }}
      {{- $selector := dict "matchLabels" (include "zabkeeper.selector" . | fromYaml) }}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.podAntiAffinityPreset "hard" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {{ toJson $selector }}}
          {{- end }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {{ toJson $selector }}}
            - weight: 50
              podAffinityTerm: {topologyKey: topology.kubernetes.io/zone, labelSelector: {{ toJson $selector }}}
      {{- end }}
      {{- range $key := list "nodeSelector" "tolerations" "topologySpreadConstraints" "priorityClassName" }}
      {{- with get $.Values $key }}
      {{ $key }}: {{ toJson . }}
      {{- end }}
      {{- end }}
      containers:
        - name: zookeeper
          image: {{ include "zabkeeper.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [bash, /conf/start, {{ .Values.revert | ternary "revert" "start-foreground" }}]
          env:
            - {name: ZOO_DATA_DIR, value: {{ include "zabkeeper.dataDir" . | quote }}}
            - {name: MOUNT_PATH, value: {{ quote $persistence.mountPath }}}
            - {name: MIN_SERVER_ID, value: {{ int .Values.minServerId | quote }}}
            - {name: ZABKEEPER_CONFIG, value: /conf/zoo.cfg}
            - {name: JVMFLAGS, value: {{ .Values.jvmFlags | default "" | quote }}}
            {{- if .Values.jaas.secretName }}
            - {name: SERVER_JVMFLAGS, value: -Djava.security.auth.login.config=/jaas/jaas.conf}
            {{- end }}
            {{- with .Values.extraEnvVars }}{{ toYaml . | nindent 12 }}{{ end }}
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
          # /livez also passes while the node loads its data or waits for the others.
          livenessProbe:
            httpGet: {path: /livez, port: admin}
            timeoutSeconds: 5
            terminationGracePeriodSeconds: 10
          lifecycle:
            # Kubernetes stops surplus pods at once, but needs up to 90 s to pass the new zoo.cfg to the others. Until
            # then, the surplus ones are still voters, so they keep running. Their nodes exit when they are removed.
            preStop:
              exec: {command: [bash, -c, '[ "${HOSTNAME##*-}" -lt 3 ] || sleep 100']}
          {{- end }}
          resources: {{ include "zabkeeper.resources" . }}
          securityContext:
            {{- range $key := list "runAsUser" "runAsGroup" }}
            {{- with and $setsIds ($.Values.containerSecurityContext).enabled (get $.Values.containerSecurityContext $key) }}
            {{ $key }}: {{ int . }}
            {{- end }}
            {{- end }}
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: {{ quote $persistence.mountPath }}}
            {{- with .Values.dataLogDir }}
            - {name: {{ quote $persistence.dataLogDir.name }}, mountPath: {{ quote . }}}
            {{- end }}
            - {name: conf, mountPath: /conf}
            - {name: tmp, mountPath: /tmp}
            {{- if .Values.certificates.secretName }}
            - {name: certs, mountPath: /certs}
            {{- end }}
            {{- if .Values.jaas.secretName }}
            - {name: jaas, mountPath: /jaas}
            {{- end }}
      volumes:
        - {name: conf, configMap: {name: {{ include "zabkeeper.fullname" . }}-zabkeeper}}
        - {name: tmp, emptyDir: {}}
        {{- with .Values.certificates.secretName }}
        - {name: certs, secret: {secretName: {{ quote . }}, defaultMode: 288}}
        {{- end }}
        {{- with .Values.jaas.secretName }}
        - {name: jaas, secret: {secretName: {{ quote . }}, defaultMode: 288}}
        {{- end }}
  {{- if not $persistence.enabled }}
        {{- range $name, $_ := $volumes }}
        - {name: {{ quote $name }}, emptyDir: {}}
        {{- end }}
  {{- else if $persistence.existingClaim }}
        - {name: data, persistentVolumeClaim: {claimName: {{ tpl $persistence.existingClaim . | quote }}}}
  {{- else }}
  volumeClaimTemplates:
    {{- $class := $global.storageClass | default $persistence.storageClass | default $global.defaultStorageClass }}
    {{- range $name := without (keys $volumes) "data" | concat (list "data") }}
    - metadata:
        name: {{ quote $name }}
        {{- range $key, $common := dict "annotations" $.Values.commonAnnotations "labels" $.Values.commonLabels }}
        {{- with merge dict (get $persistence $key | default dict) ($common | default dict) }}
        {{ $key }}: {{ toJson . }}
        {{- end }}
        {{- end }}
      spec:
        accessModes: {{ toJson $persistence.accessModes }}
        resources: {requests: {storage: {{ get $volumes $name | quote }}}}
        {{- with $class }}
        storageClassName: {{ eq . "-" | ternary "" . | quote }}
        {{- end }}
    {{- end }}
  {{- end }}
