# Gives each pod its host name.
apiVersion: v1
kind: Service
metadata:
  name: zabkeeper-nodes
  labels:
    app.kubernetes.io/name: zabkeeper
spec:
  clusterIP: None
  # The nodes must find each other, and clients must resume their sessions, before any pod is ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: zabkeeper
  ports:
    - {name: election, port: 5001, targetPort: election, protocol: UDP}
    - {name: message, port: 5002, targetPort: message}
    - {name: client, port: 5003, targetPort: client}
    - {name: admin, port: 5004, targetPort: admin}
    - {name: zookeeper, port: 2181, targetPort: zookeeper}
---
# Leads clients to a pod that is ready.
apiVersion: v1
kind: Service
metadata:
  name: zabkeeper
  labels:
    app.kubernetes.io/name: zabkeeper
spec:
  selector:
    app.kubernetes.io/name: zabkeeper
  ports:
    - {name: client, port: 5003, targetPort: client}
    - {name: zookeeper, port: 2181, targetPort: zookeeper}
