{{- /* The claim templates. Kubernetes never lets them change, so only values under `persistence` may reach them. */}}
{{- define "zabkeeper.claims" -}}
{{- $persistence := .Values.persistence }}
{{- if and $persistence.enabled (not $persistence.existingClaim) }}
{{- $global := .Values.global | default dict }}
{{- $class := $global.storageClass | default $persistence.storageClass | default $global.defaultStorageClass }}
{{- $volumes := list (dict "name" "data" "size" $persistence.size "selector" $persistence.selector) }}
{{- if .Values.dataLogDir }}{{ $volumes = append $volumes $persistence.dataLogDir }}{{ end }}
{{- /* Some charts put commonLabels and commonAnnotations there too, so a running release keeps what it has. */}}
{{- $running := dict }}
{{- $statefulSet := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "zabkeeper.fullname" .) }}
{{- range ($statefulSet.spec).volumeClaimTemplates }}{{ $_ := set $running .metadata.name .metadata }}{{ end }}
{{- range $volume := $volumes }}
- metadata:
    name: {{ quote $volume.name }}
    {{- range $key := list "annotations" "labels" }}
    {{- with merge dict (get $persistence $key | default dict) (dig $volume.name $key dict $running) }}
    {{ $key }}: {{ toJson . }}
    {{- end }}
    {{- end }}
  spec:
    accessModes: {{ toJson $persistence.accessModes }}
    resources: {requests: {storage: {{ quote $volume.size }}}}
    {{- with $class }}
    storageClassName: {{ eq . "-" | ternary "" . | quote }}
    {{- end }}
    {{- with $volume.selector }}
    selector: {{ toJson . }}
    {{- end }}
{{- end }}
{{- end }}
{{- end }}
