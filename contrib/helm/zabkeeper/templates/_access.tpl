{{- /*
Is empty unless the release gets a NetworkPolicy. Policies add up, so that of `auto` opens the client ports in a
namespace that denies by default. Therefore an upgrade adds it only if the values restrict access.
*/}}
{{- define "zabkeeper.hasPolicy" -}}
{{- $mode := toString .Values.networkPolicy.enabled }}
{{- $name := include "zabkeeper.fullname" . }}
{{- $namespace := .Release.Namespace }}
{{- if eq $mode "false" }}
{{- else if or (eq $mode "true") (not .Values.networkPolicy.allowExternal) }}true
{{- else if regexMatch "(?m)^\\s*server\\." (include "zabkeeper.config" .) }}
{{- /* Servers outside this release would be cut off. */}}
{{- else }}
{{- /* Some procedures delete the StatefulSet before the upgrade, but the Service stays. */}}
{{- $exists := or (lookup "apps/v1" "StatefulSet" $namespace $name) (lookup "v1" "Service" $namespace $name) }}
{{- if or (not $exists) (lookup "networking.k8s.io/v1" "NetworkPolicy" $namespace $name) }}true{{ end }}
{{- end }}
{{- end }}

{{- /* Maps the variables of Bitnami's image whose protection this release lacks to the values that provide it. */}}
{{- define "zabkeeper.missingProtections" -}}
{{- $jaas := .Values.jaas }}
{{- $tls := .Values.certificates }}
{{- if not $jaas.secretName }}
ZOO_ENABLE_AUTH: jaas.secretName
ZOO_SERVER_USERS: jaas.secretName
ZOO_SERVER_PASSWORDS: jaas.secretName
{{- end }}
{{- if not (and $jaas.secretName $jaas.requireLogin) }}
ALLOW_ANONYMOUS_LOGIN: jaas.secretName with jaas.requireLogin
{{- end }}
{{- if not $tls.secretName }}
ZOO_TLS_CLIENT_ENABLE: certificates.secretName
{{- end }}
{{- if or (not $tls.secretName) (eq (toString $tls.mode) "allow") }}
ZOO_TLS_QUORUM_ENABLE: certificates.secretName with a mode that requires TLS
ZOO_ENABLE_QUORUM_AUTH: certificates.secretName with a mode that requires TLS
{{- end }}
{{- end }}
