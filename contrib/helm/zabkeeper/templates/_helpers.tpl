{{- /* The names and the selector are those of Bitnami's chart, because an upgrade cannot change them. */}}
{{- define "zabkeeper.name" -}}
{{ .Values.nameOverride | default "zookeeper" }}
{{- end }}

{{- define "zabkeeper.fullname" -}}
{{- $name := include "zabkeeper.name" . }}
{{- $default := contains $name .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name $name) }}
{{- .Values.fullnameOverride | default $default }}
{{- end }}

{{- define "zabkeeper.domain" -}}
{{ include "zabkeeper.fullname" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "zabkeeper.selector" -}}
app.kubernetes.io/name: {{ include "zabkeeper.name" . | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/component: zookeeper
{{- end }}

{{- /* Takes a list of the context and a value. As in Bitnami's chart, the value may contain templates. */}}
{{- define "zabkeeper.render" -}}
{{- $text := last . | default dict | toYaml }}
{{- if contains "{{" $text }}{{ tpl $text (first .) }}{{ else }}{{ $text }}{{ end }}
{{- end }}

{{- define "zabkeeper.labels" -}}
{{- $own := dict "app.kubernetes.io/managed-by" .Release.Service "app.kubernetes.io/version" .Chart.AppVersion }}
{{- $common := include "zabkeeper.render" (list . .Values.commonLabels) | fromYaml }}
{{- merge (include "zabkeeper.selector" . | fromYaml) $own $common | toYaml }}
{{- end }}

{{- /* Takes a list of the context, the suffix of the name, and further annotations. */}}
{{- define "zabkeeper.metadata" -}}
{{- $root := first . -}}
name: {{ include "zabkeeper.fullname" $root }}{{ index . 1 }}
namespace: {{ $root.Release.Namespace | quote }}
labels: {{- include "zabkeeper.labels" $root | nindent 2 }}
{{- with merge dict (last . | default dict) ($root.Values.commonAnnotations | default dict) }}
annotations: {{ toJson . }}
{{- end }}
{{- end }}

{{- /* Parent charts and copies of Bitnami's values name such an image without meaning to choose one. */}}
{{- define "zabkeeper.hasDefaultImageOfZooKeeper" -}}
{{- $image := .Values.image }}
{{- $reference := printf "%v/%v:%v" ($image.registry | default "docker.io") $image.repository $image.tag }}
{{- if regexMatch "^docker\\.io/(bitnami|bitnamilegacy|signoz)/zookeeper:3\\." $reference }}true{{ end }}
{{- $isOwnRepository := eq (toString $image.repository) (index .Chart.Annotations "zabkeeper/image") }}
{{- if and $isOwnRepository (regexMatch "^3\\..*-debian-" (toString $image.tag)) }}true{{ end }}
{{- end }}

{{- define "zabkeeper.image" -}}
{{- $image := .Values.image }}
{{- if include "zabkeeper.hasDefaultImageOfZooKeeper" . }}
{{- $image = dict "repository" (index .Chart.Annotations "zabkeeper/image") }}
{{- end }}
{{- $registry := (.Values.global).imageRegistry | default $image.registry | default "" }}
{{- /* Bitnami's default registry has no repositories whose names begin with a host. */}}
{{- if and (eq $registry "docker.io") (regexMatch "^[^/]*[.:][^/]*/" $image.repository) }}{{ $registry = "" }}{{ end }}
{{- with $registry }}{{ . }}/{{ end }}{{ $image.repository }}
{{- if $image.digest }}@{{ $image.digest }}{{ else }}:{{ $image.tag | default .Chart.AppVersion }}{{ end }}
{{- end }}

{{- define "zabkeeper.dataDir" -}}
{{ .Values.persistence.dataDir | default (printf "%s/data" .Values.persistence.mountPath) }}
{{- end }}

{{- define "zabkeeper.resources" -}}
{{- $presets := dict "" 512 "nano" 192 "micro" 384 "small" 768 "medium" 1536 "large" 3072 "xlarge" 6144 "2xlarge" 12288 }}
{{- $mebibytes := get $presets (.Values.resourcesPreset | default "") }}
{{- if or .Values.resources (not $mebibytes) }}
{{- .Values.resources | default dict | toJson }}
{{- else -}}
{requests: {cpu: 100m, memory: {{ $mebibytes }}Mi}, limits: {memory: {{ $mebibytes }}Mi}}
{{- end }}
{{- end }}

{{- /* The client ports, as a map from their names. */}}
{{- define "zabkeeper.clientPorts" -}}
{{- $tls := .Values.certificates }}
{{- if not (and $tls.secretName (eq $tls.mode "require")) }}
client: 2181
{{- end }}
{{- if $tls.secretName }}
client-tls: 3181
{{- end }}
{{- end }}

{{- /* zoo.cfg without its servers. */}}
{{- define "zabkeeper.config" -}}
dataDir={{ include "zabkeeper.dataDir" . }}
{{- with .Values.dataLogDir }}
dataLogDir={{ . }}
{{- end }}
clientPort=2181
tickTime={{ int .Values.tickTime | default 2000 }}
{{- with max 0 (int .Values.syncLimit) }}
syncLimit={{ . }}
{{- end }}
maxClientCnxns={{ int .Values.maxClientCnxns }}
maxSessionTimeout={{ int .Values.maxSessionTimeout | default 40000 }}
4lw.commands.whitelist={{ .Values.fourlwCommandsWhitelist | default "" }}
admin.enableServer=false
# The pod's own name may still lead to its previous address.
quorumListenOnAllIPs=true
{{- if .Values.metrics.enabled }}
metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider
metricsProvider.httpPort={{ int .Values.metrics.containerPort }}
{{- end }}
{{- if and .Values.jaas.secretName .Values.jaas.requireLogin }}
sessionRequireClientSASLAuth=true
{{- end }}
zabkeeper.settings=settings.json
# A rollout could not add servers, because it would wait for the new pods before it restarts the old ones.
zabkeeper.reloadServers=true
{{- range (include "zabkeeper.variables" . | fromJson).lines }}
{{ . }}
{{- end }}
{{- with .Values.extraConfig }}
{{ trim . }}
{{- end }}
{{- end }}

{{- define "zabkeeper.settings" -}}
{{- $settings := dict "AdminAddr" "0.0.0.0:5004" "RequestHosts" (list (include "zabkeeper.domain" .)) }}
{{- $tls := .Values.certificates }}
{{- if $tls.secretName }}
{{- $files := dict "Ca" "/certs/ca.crt" "Cert" "/certs/tls.crt" "Key" "/certs/tls.key" }}
{{- $_ := set $settings "Tls" (set $files "Mode" $tls.mode) }}
{{- $_ = set $settings "ZooKeeper" (dict "Tls" (dict "Addr" "0.0.0.0:3181" "ClientAuth" $tls.clientAuth)) }}
{{- if eq $tls.mode "require" }}{{ $_ = set $settings "ZooKeeperAddr" nil }}{{ end }}
{{- end }}
{{- mergeOverwrite $settings (.Values.settings | default dict | deepCopy) | toPrettyJson }}
{{- end }}

{{- /* The lines server.N of the pods. */}}
{{- define "zabkeeper.servers" -}}
{{- range until (int .Values.replicaCount) -}}
server.{{ add . $.Values.minServerId }}={{ include "zabkeeper.fullname" $ }}-{{ . }}.{{ include "zabkeeper.domain" $ }}:2888:3888
{{ end }}
{{- end }}

{{- /* Covers what a node reads only at its start. It omits the servers, so that scaling restarts no pod. */}}
{{- define "zabkeeper.checksum" -}}
{{- $flags := list .Values.jvmFlags .Values.extraEnvVars .Values.jaas.secretName | toJson }}
{{- print (include "zabkeeper.config" .) (include "zabkeeper.settings" .) $flags (.Files.Get "start") | sha256sum }}
{{- end }}
