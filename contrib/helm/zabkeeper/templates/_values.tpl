{{- /* Adds each value in .map that is not empty to .leaves, under its path. */}}
{{- define "zabkeeper.flatten" -}}
{{- range $key, $value := .map }}
{{- $path := print $.prefix $key }}
{{- if kindIs "map" $value }}
{{- include "zabkeeper.flatten" (dict "map" $value "prefix" (print $path ".") "leaves" $.leaves) }}
{{- else if not (has (toJson $value) (list "null" "\"\"" "[]")) }}
{{- $_ := set $.leaves $path (toJson $value) }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Lists the values that are honoured in general, but have no effect together with the others. */}}
{{- define "zabkeeper.overriddenValues" -}}
{{- $policy := .Values.networkPolicy }}
{{- if include "zabkeeper.hasDefaultImageOfZooKeeper" . }}
- image.repository
- image.tag
{{- end }}
{{- if and (not $policy.allowExternal) (eq (toString $policy.enabled) "false") }}
- networkPolicy.allowExternal (without networkPolicy.enabled)
{{- else if and (not $policy.allowExternal) (eq (toString $policy.enabled) "true") .Values.metrics.enabled }}
- networkPolicy.allowExternal (on the ports for metrics, unless networkPolicy.enabled is auto)
{{- end }}
{{- if and (eq (toString .Values.certificates.mode) "require") (not .Values.certificates.secretName) }}
- certificates.mode (without certificates.secretName)
{{- end }}
{{- range .Values.extraEnvVars | default list }}{{ if and (eq (toString .name) "JVMFLAGS") $.Values.jvmFlags }}
- jvmFlags (beside JVMFLAGS in extraEnvVars)
{{- end }}{{ end }}
{{- end }}

{{- /* Applies rules.yaml. The result has the sentences `refusals`, and the names of the values `withoutEffect`. */}}
{{- define "zabkeeper.judgeValues" -}}
{{- $leaves := dict }}
{{- include "zabkeeper.flatten" (dict "map" (omit .Values "global") "prefix" "" "leaves" $leaves) }}
{{- if eq (.Values.namespaceOverride | toString) .Release.Namespace }}{{ $_ := unset $leaves "namespaceOverride" }}{{ end }}
{{- $hasNoPolicy := eq (toString .Values.networkPolicy.enabled) "false" }}
{{- $refusals := list }}
{{- $withoutEffect := include "zabkeeper.overriddenValues" . | fromYamlArray }}
{{- range $rule := .Files.Get "rules.yaml" | fromYamlArray }}
{{- /* One search per rule is much faster than one per rule and value. */}}
{{- range $path := regexFindAll (printf "(?m)^(%s)$" (join "|" $rule.keys)) (keys $leaves | sortAlpha | join "\n") -1 }}
{{- $value := get $leaves $path }}
{{- $_ := unset $leaves $path }}
{{- if or (not $value) (regexMatch (printf "^(%s)$" ($rule.honoured | default "")) $value) }}
{{- else if or (regexMatch (printf "^(%s)$" ($rule.harmless | default "")) $value) (and $hasNoPolicy (hasPrefix "networkPolicy." $path)) }}
{{- $withoutEffect = append $withoutEffect $path }}
{{- else }}
{{- $refusals = append $refusals (printf "%s cannot be honoured: %s." $path $rule.remedy) }}
{{- end }}
{{- end }}
{{- end }}
{{- $variables := include "zabkeeper.variables" . | fromJson }}
{{- $withoutEffect = concat $withoutEffect $variables.withoutEffect | sortAlpha }}
{{- dict "refusals" (concat $refusals $variables.refusals) "withoutEffect" $withoutEffect | toJson }}
{{- end }}

{{- /*
Bitnami's image turns variables into zoo.cfg, but ours ignores them if that file exists. The result has the `lines` for
those in extraEnvVars, and the same lists as that of judgeValues.
*/}}
{{- define "zabkeeper.variables" -}}
{{- $keys := dict "ZOO_4LW_COMMANDS_WHITELIST" "4lw.commands.whitelist" "ZOO_MAX_CLIENT_CNXNS" "maxClientCnxns"
  "ZOO_MAX_CNXNS" "maxCnxns" "ZOO_MAX_SESSION_TIMEOUT" "maxSessionTimeout" "ZOO_TICK_TIME" "tickTime"
  "ZOO_SYNC_LIMIT" "syncLimit" }}
{{- $dirs := dict "dataDir" (include "zabkeeper.dataDir" .) "dataLogDir" .Values.dataLogDir }}
{{- $missing := include "zabkeeper.missingProtections" . | fromYaml }}
{{- $lines := list }}
{{- $refusals := list }}
{{- $withoutEffect := list }}
{{- range .Values.extraEnvVars | default list }}
{{- $name := toString .name }}
{{- $value := .value | default "" | toString }}
{{- $key := hasPrefix "ZOO_CFG_" $name | ternary (trimPrefix "ZOO_CFG_" $name | replace "_" ".") (get $keys $name) }}
{{- $remedy := "" }}
{{- $isHidden := or .valueFrom (regexMatch "\\$\\(|\\{\\{" $value) }}
{{- $isOn := or $isHidden (not (regexMatch "(?i)^(|no|false|0)$" $value)) }}
{{- if eq $name "ALLOW_ANONYMOUS_LOGIN" }}{{ $isOn = not (regexMatch "(?i)^(|yes|true|1)$" $value) }}{{ end }}
{{- if and $isOn (hasKey $missing $name) }}
{{- $remedy = printf "use %s instead" (get $missing $name) }}
{{- else if eq $name "ZOO_DATA_DIR" }}
{{- if and $value (ne (clean $value) $dirs.dataDir) }}{{ $remedy = "use persistence.dataDir instead" }}{{ end }}
{{- else if and (eq $name "SERVER_JVMFLAGS") $.Values.jaas.secretName }}
{{- if not (or .valueFrom (contains "java.security.auth.login.config" $value)) }}
{{- $remedy = "it would turn off the logins of jaas.secretName; put these flags into jvmFlags" }}
{{- end }}
{{- else if or (and $value (hasKey $dirs $key) (ne (clean $value) (get $dirs $key | toString | clean)))
  (and (eq $key "EXTRA") (regexMatch "\\bdata(Log)?Dir\\b" $value)) }}
{{- $remedy = "use persistence.dataDir or dataLogDir instead" }}
{{- else if and $isHidden (not (regexMatch "(?i)super|password" $key))
  (regexMatch "(?i)auth|ssl|sasl|secure|https|enforce|(address|host|dir|settings|^extra)$" $key) }}
{{- $remedy = "the chart cannot see its value; write the line in extraConfig instead" }}
{{- else if eq $name "ZOO_CFG_EXTRA" }}
{{- $lines = concat $lines (regexFindAll "\\S+" $value -1) }}
{{- else if and $key $value (not $isHidden) (not (hasKey $dirs $key)) }}
{{- $lines = append $lines (printf "%s=%s" $key $value) }}
{{- else if regexMatch "^(ZOO|ALLOW_ANONYMOUS)_" $name }}
{{- $withoutEffect = append $withoutEffect (printf "extraEnvVars.%s" $name) }}
{{- end }}
{{- with $remedy }}{{ $refusals = append $refusals (printf "%s in extraEnvVars cannot be honoured: %s." $name .) }}{{ end }}
{{- end }}
{{- dict "lines" $lines "refusals" $refusals "withoutEffect" $withoutEffect | toJson }}
{{- end }}

{{- define "zabkeeper.withoutEffect" -}}
{{- with (include "zabkeeper.judgeValues" . | fromJson).withoutEffect }}
{{- printf "These values have no effect: %s." (join ", " .) | wrap 110 }}
{{- end }}
{{- end }}

{{- define "zabkeeper.validateValues" -}}
{{- range $key := list "image" "persistence" "certificates" "jaas" "metrics" "networkPolicy" "pdb" }}
{{- if not (kindIs "map" (get $.Values $key)) }}{{ fail (printf "%s must not be null; remove it to get the defaults" $key) }}{{ end }}
{{- end }}
{{- with (include "zabkeeper.judgeValues" . | fromJson).refusals }}{{ fail (print "\n" (join "\n" .)) }}{{ end }}
{{- $name := include "zabkeeper.fullname" . }}
{{- $persistence := .Values.persistence }}
{{- if not (and .Values.replicaCount $persistence.mountPath .Values.image.repository) }}
{{- fail "replicaCount, persistence.mountPath and image.repository must not be empty; set or remove them" }}
{{- end }}
{{- if gt (len $name) 52 }}
{{- fail (printf "%s is too long for a StatefulSet; set fullnameOverride to at most 52 characters" $name) }}
{{- end }}
{{- if not (hasPrefix (print $persistence.mountPath "/") (print (include "zabkeeper.dataDir" .) "/")) }}
{{- fail "persistence.dataDir must lie in persistence.mountPath, or the data would not be on the volume" }}
{{- end }}
{{- if and (regexMatch "(^|/)zookeeper$" .Values.image.repository) (not (include "zabkeeper.hasDefaultImageOfZooKeeper" .)) }}
{{- fail "image.repository names ZooKeeper's image; name the one that contrib/Containerfile builds in its place" }}
{{- end }}
{{- if and $persistence.existingClaim (or .Values.dataLogDir (gt (int .Values.replicaCount) 1)) }}
{{- fail "persistence.existingClaim suits only one server without dataLogDir; otherwise, name the claims data-POD" }}
{{- end }}
{{- if and .Values.revert (not $persistence.enabled) }}
{{- fail "revert needs claims, because each pod is replaced; without them, the data would be lost" }}
{{- end }}
{{- if and (.Values.metrics.serviceMonitor).enabled (not .Values.metrics.enabled) }}
{{- fail "metrics.serviceMonitor.enabled needs metrics.enabled" }}
{{- end }}
{{- end }}
