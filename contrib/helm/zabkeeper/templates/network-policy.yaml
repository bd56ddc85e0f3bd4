{{- $policy := .Values.networkPolicy }}
{{- $mode := toString $policy.enabled }}
{{- $config := include "zabkeeper.config" . }}
{{- if include "zabkeeper.hasPolicy" . }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "zabkeeper.metadata" (list . "" nil) | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "zabkeeper.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # All ports, because ZooKeeper's servers need other ones until a takeover has replaced them.
    - from:
        - podSelector:
            matchLabels: {{- include "zabkeeper.selector" . | nindent 14 }}
    - ports:
        {{- range include "zabkeeper.clientPorts" . | fromYaml }}
        - port: {{ . }}
        {{- end }}
        {{- if ne $mode "true" }}
        # Some network plugins ignore endPort, so the known ports are also listed one by one.
        {{- $ports := list "5003" "5004" }}
        {{- range regexFindAll "(?im)^[\\w.]*port\\s*[=:]\\s*\\d+|Addr\": \"[^\"]*:\\d+" (print $config "\n" (include "zabkeeper.settings" .)) -1 }}
        {{- $ports = append $ports (regexFind "\\d+$" .) }}
        {{- end }}
        {{- range without (uniq $ports) "0" "2181" "3181" }}
        - port: {{ . }}
        {{- end }}
        - {port: 1, endPort: 2887}
        - {port: 2889, endPort: 3887}
        - {port: 3889, endPort: 65535}
        {{- end }}
      {{- if not $policy.allowExternal }}
      from:
        - podSelector:
            matchLabels:
              {{ include "zabkeeper.fullname" . }}-client: "true"
      {{- end }}
    {{- if and (eq $mode "true") .Values.metrics.enabled }}
    - ports:
        - port: {{ int .Values.metrics.containerPort }}
        - port: 5004
    {{- end }}
    {{- with $policy.extraIngress }}{{ include "zabkeeper.render" (list $ .) | nindent 4 }}{{ end }}
{{- end }}
