{{- /*
Turns numbers into strings wherever Kubernetes expects a string. Helm reads all numbers as floats, and would print the
tag 20261229 as 2.0261229e+07. Takes a list of a map, which it changes in place, and that map's key.
*/}}
{{- define "zabkeeper.quoteNumbers" -}}
{{- $map := first . }}
{{- $hasOnlyStrings := regexMatch "(?i)(labels|annotations|selector|^image)$" (last .) }}
{{- $stringKeys := "(?i)(name|namespace|class|claim|secrets|^(key|values?|size|subPath|minAvailable))$" }}
{{- range $key, $value := omit $map "settings" }}
{{- $isList := kindIs "slice" $value }}
{{- $items := list }}
{{- range $item := $isList | ternary $value (list $value) }}
{{- if kindIs "map" $item }}
{{- include "zabkeeper.quoteNumbers" (list $item $key) }}
{{- else if and (has (kindOf $item) (list "float64" "int64")) (or $hasOnlyStrings (regexMatch $stringKeys $key)) }}
{{- $item = toJson $item }}
{{- end }}
{{- $items = append $items $item }}
{{- end }}
{{- $_ := set $map $key ($isList | ternary $items (first $items)) }}
{{- end }}
{{- end }}
