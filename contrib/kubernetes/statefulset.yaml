# The pods stay unready until you form the ensemble. See contrib/kubernetes/README.md, also before you change `replicas`.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: zabkeeper
  labels:
    app.kubernetes.io/name: zabkeeper
spec:
  replicas: 3
  serviceName: zabkeeper-nodes
  # A node is ready only together with a majority, so no pod may wait for the previous one.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: zabkeeper
  template:
    metadata:
      labels:
        app.kubernetes.io/name: zabkeeper
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 300
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: zabkeeper
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: zabkeeper
      containers:
        - name: zabkeeper
          # Replace this with the image in your registry.
          image: registry.example.com/zabkeeper:0.12.0
          command: [zabkeeper-start-node]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: DOMAIN
              value: zabkeeper-nodes.$(POD_NAMESPACE).svc
            - name: NODE_HOST
              value: $(POD_NAME).$(DOMAIN)
            # Always these three, whatever the number of replicas.
            - name: INITIAL_HOSTS
              value: zabkeeper-0.$(DOMAIN) zabkeeper-1.$(DOMAIN) zabkeeper-2.$(DOMAIN)
            - name: NODE_SETTINGS
              value: |
                {"AdminAddr": "0.0.0.0:5004", "ZooKeeperAddr": "0.0.0.0:2181", "History": {"Hours": 24}}
            # For commands in `kubectl exec`.
            - name: ZABKEEPER_ENDPOINTS
              value: zabkeeper-0.$(DOMAIN):5003,zabkeeper-1.$(DOMAIN):5003,zabkeeper-2.$(DOMAIN):5003
          ports:
            - {name: election, containerPort: 5001, protocol: UDP}
            - {name: message, containerPort: 5002}
            - {name: client, containerPort: 5003}
            - {name: admin, containerPort: 5004}
            - {name: zookeeper, containerPort: 2181}
          readinessProbe:
            httpGet: {path: /readyz, port: admin}
            # The next pod may stop only when DNS caches have dropped the old address of this one. minReadySeconds
            # would not do: evictions ignore it, and so do rollouts with Parallel in many releases of Kubernetes.
            initialDelaySeconds: 40
            periodSeconds: 2
            timeoutSeconds: 5
          # /livez also passes while the node loads its data or waits to be added, so no startup probe is needed.
          livenessProbe:
            httpGet: {path: /livez, port: admin}
            periodSeconds: 10
            timeoutSeconds: 5
            # A blocked node cannot stop cleanly, so do not wait for the pod's grace period.
            terminationGracePeriodSeconds: 10
          resources:
            # A CPU limit would pause the leader, and cause elections. A third of the memory is available for data.
            requests: {cpu: 500m, memory: 2Gi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
