{{- $clientPorts := include "zabkeeper.clientPorts" . | fromYaml }}
# Gives each pod its host name.
apiVersion: v1
kind: Service
metadata: {{- include "zabkeeper.metadata" (list . "-headless") | nindent 2 }}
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
metadata: {{- include "zabkeeper.metadata" (list . "") | nindent 2 }}
spec:
  selector: {{- include "zabkeeper.selector" . | nindent 4 }}
  ports:
    {{- range $name, $port := $clientPorts }}
    - {name: tcp-{{ $name }}, port: {{ $port }}, targetPort: {{ $port }}}
    {{- end }}
