# Without TLS, a connection to one of the ports 5001 to 5003 gives full control of the ensemble.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: zabkeeper
  labels:
    app.kubernetes.io/name: zabkeeper
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: zabkeeper
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: zabkeeper
    - from:
        - podSelector:
            matchLabels:
              zabkeeper-client: "true"
      ports:
        - port: zookeeper
    # The native port also ends sessions and changes the members, whatever the ACLs say.
    - from:
        - podSelector:
            matchLabels:
              zabkeeper-native-client: "true"
      ports:
        - port: client
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: monitoring
      ports:
        - port: admin
