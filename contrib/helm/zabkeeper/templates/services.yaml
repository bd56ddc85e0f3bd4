{{- $clientPorts := include "zabkeeper.clientPorts" . | fromYaml }}
{{- $service := .Values.service | default dict }}
{{- $type := $service.type | default "ClusterIP" }}
{{- $headlessAnnotations := include "zabkeeper.render" (list . ($service.headless).annotations) | fromYaml }}
{{- $annotations := include "zabkeeper.render" (list . $service.annotations) | fromYaml }}
# Gives each pod its host name.
apiVersion: v1
kind: Service
metadata: {{- include "zabkeeper.metadata" (list . "-headless" $headlessAnnotations) | nindent 2 }}
spec:
  clusterIP: None
  # The nodes must find each other before any pod is ready.
  publishNotReadyAddresses: true
  selector: {{- include "zabkeeper.selector" . | nindent 4 }}
  ports:
    {{- range $name, $port := $clientPorts }}
    - {name: tcp-{{ $name }}, port: {{ $port }}, targetPort: {{ $port }}}
    {{- end }}
    - {name: tcp-follower, port: 2888, targetPort: 2888}
    - {name: tcp-native, port: 5003, targetPort: 5003}
---
# Leads clients to a pod that is ready.
apiVersion: v1
kind: Service
metadata: {{- include "zabkeeper.metadata" (list . "" $annotations) | nindent 2 }}
spec:
  type: {{ $type }}
  {{- if eq (int .Values.replicaCount) 1 }}
  # A pod delays its readiness for the sake of other servers, so the clients of a single one need not wait for it.
  # The probe stays the same, because changing it would restart the pod when the ensemble grows.
  publishNotReadyAddresses: true
  {{- end }}
  {{- $fields := list "clusterIP" "sessionAffinity" "sessionAffinityConfig" }}
  {{- if ne $type "ClusterIP" }}{{ $fields = append $fields "externalTrafficPolicy" }}{{ end }}
  {{- if eq $type "LoadBalancer" }}
  {{- $fields = concat $fields (list "loadBalancerIP" "loadBalancerClass" "loadBalancerSourceRanges") }}
  {{- end }}
  {{- range $field := $fields }}
  {{- with get $service $field }}
  {{ $field }}: {{ toJson . }}
  {{- end }}
  {{- end }}
  selector: {{- include "zabkeeper.selector" . | nindent 4 }}
  ports:
    {{- range $name, $port := $clientPorts }}
    - name: tcp-{{ $name }}
      port: {{ $port }}
      targetPort: {{ $port }}
      {{- with and (ne $type "ClusterIP") (get ($service.nodePorts | default dict) (trimPrefix "client-" $name)) }}
      nodePort: {{ int . }}
      {{- end }}
    {{- end }}
