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

{{- define "zabkeeper.labels" -}}
{{- $own := dict "app.kubernetes.io/managed-by" .Release.Service "app.kubernetes.io/version" .Chart.AppVersion }}
{{- merge (include "zabkeeper.selector" . | fromYaml) $own (.Values.commonLabels | default dict) | toYaml }}
{{- end }}

{{- /* Takes a list of the context and the suffix of the name. */}}
{{- define "zabkeeper.metadata" -}}
{{- $root := first . -}}
name: {{ include "zabkeeper.fullname" $root }}{{ last . }}
namespace: {{ $root.Release.Namespace | quote }}
labels: {{- include "zabkeeper.labels" $root | nindent 2 }}
{{- with $root.Values.commonAnnotations }}
annotations: {{ toJson . }}
{{- end }}
{{- end }}

{{- define "zabkeeper.image" -}}
{{- $image := .Values.image }}
{{- with (.Values.global).imageRegistry | default $image.registry }}{{ . }}/{{ end }}{{ $image.repository }}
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
tickTime={{ int .Values.tickTime }}
maxClientCnxns={{ int .Values.maxClientCnxns }}
maxSessionTimeout={{ int .Values.maxSessionTimeout }}
4lw.commands.whitelist={{ .Values.fourlwCommandsWhitelist }}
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

{{- /* Refuses what the schema cannot. `lookup` finds nothing under `helm template`. */}}
{{- define "zabkeeper.validate" -}}
{{- $name := include "zabkeeper.fullname" . }}
{{- if gt (len $name) 52 }}
{{- fail (printf "%s is too long for a StatefulSet; set fullnameOverride to at most 52 characters" $name) }}
{{- end }}
{{- if not (hasPrefix (print .Values.persistence.mountPath "/") (print (include "zabkeeper.dataDir" .) "/")) }}
{{- fail "persistence.dataDir must lie in persistence.mountPath, or the data would not be on the volume" }}
{{- end }}
{{- if regexMatch "(^|/)zookeeper$" .Values.image.repository }}
{{- fail "image.repository names ZooKeeper's image; name the one that contrib/Containerfile builds in its place" }}
{{- end }}
{{- if and .Values.persistence.existingClaim (or .Values.dataLogDir (gt (int .Values.replicaCount) 1)) }}
{{- fail "persistence.existingClaim suits only one server without dataLogDir; otherwise, name the claims data-POD" }}
{{- end }}
{{- if and .Values.revert (not .Values.persistence.enabled) }}
{{- fail "revert needs claims, because each pod is replaced; without them, the data would be lost" }}
{{- end }}
{{- /* Helm would delete such a StatefulSet, and the new one would form an empty ensemble on new claims. */}}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
{{- $release := get (.metadata.annotations | default dict) "meta.helm.sh/release-name" }}
{{- $isServer := eq (dig "app.kubernetes.io/component" "" .spec.template.metadata.labels) "zookeeper" }}
{{- if and (eq $release $.Release.Name) (or $isServer $.Chart.IsRoot) (ne .metadata.name $name) }}
{{- if not (lookup "apps/v1" "StatefulSet" $.Release.Namespace $name) }}
{{- fail (printf "this release runs the StatefulSet %s; set fullnameOverride to that name" .metadata.name) }}
{{- end }}
{{- end }}
{{- end }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $old := int .spec.replicas }}
{{- $running := max $old (.status.replicas | default 0) }}
{{- $new := int $.Values.replicaCount }}
{{- $pod := .spec.template }}
{{- $isOwn := hasKey ($pod.metadata.annotations | default dict) "checksum/zabkeeper" }}
{{- if and (not $isOwn) (not .spec.volumeClaimTemplates) (not $.Values.persistence.existingClaim) }}
{{- fail "ZooKeeper has no claims, so new pods would lose its data; see 'Switching a StatefulSet' in the manual" }}
{{- else if and (or (not $isOwn) $.Values.revert) $old (ne $old $new) }}
{{- fail (printf "a takeover and the way back need the same servers; set replicaCount=%d" $old) }}
{{- else if le (mul $new 2) $running }}
{{- fail (printf "%d servers are no majority of %d. Shrink in steps, first to %d. To get a single server, restore a backup into a new release" $new $running (add1 (div $running 2))) }}
{{- end }}
{{- /* With another path, the nodes would find no data, and form an empty ensemble. */}}
{{- $mountPath := "" }}
{{- range $pod.spec.containers }}{{ range .volumeMounts }}
{{- if eq .name "data" }}{{ $mountPath = .mountPath }}{{ end }}
{{- end }}{{ end }}
{{- if not $mountPath }}
{{- fail "ZooKeeper's claims are not named data-POD; see 'Switching a StatefulSet' in the manual" }}
{{- else if ne $mountPath $.Values.persistence.mountPath }}
{{- fail (printf "the data is mounted at %s; set persistence.mountPath to that, and check persistence.dataDir" $mountPath) }}
{{- end }}
{{- end }}
{{- end }}
