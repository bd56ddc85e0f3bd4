apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: zabkeeper
  labels:
    app.kubernetes.io/name: zabkeeper
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: zabkeeper
