{{- $selector := `{app.kubernetes.io/name: zookeeper, app.kubernetes.io/instance: zk, app.kubernetes.io/component: zookeeper}` }}
apiVersion: v1
kind: ServiceAccount
metadata: {name: zk-zookeeper}
---
apiVersion: v1
kind: Service
metadata: {name: zk-zookeeper-headless}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ $selector }}
  ports:
    - {name: tcp-client, port: 2181, targetPort: client}
    - {name: tcp-election, port: 3888}
---
apiVersion: v1
kind: Service
metadata: {name: zk-zookeeper}
spec:
  selector: {{ $selector }}
  ports: [{name: tcp-client, port: 2181, targetPort: client}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: zk-zookeeper}
spec:
  replicas: {{ .Values.servers }}
  serviceName: zk-zookeeper-headless
  podManagementPolicy: Parallel
  selector: {matchLabels: {{ $selector }}}
  template:
    metadata: {labels: {{ $selector }}}
    spec:
      serviceAccountName: zk-zookeeper
      securityContext: {fsGroup: 1001}
      containers:
        - name: zookeeper
          image: zookeeper:3.9
          securityContext: {runAsUser: 1001}
          command:
            - bash
            - -ec
            - |
              mkdir -p "$ZOO_DATA_DIR"
              ZOO_MY_ID=$((${HOSTNAME##*-} + 1)) exec /docker-entrypoint.sh zkServer.sh start-foreground
          env:
            - name: ZOO_SERVERS
              value: >-
                {{- range until (int .Values.servers) }}
                server.{{ add1 . }}=zk-zookeeper-{{ . }}.zk-zookeeper-headless.{{ $.Release.Namespace }}.svc.cluster.local:2888:3888;2181
                {{- end }}
            - {name: ZOO_DATA_DIR, value: /bitnami/zookeeper/data}
            - {name: ZOO_DATA_LOG_DIR, value: /bitnami/zookeeper/data}
            - {name: ZOO_4LW_COMMANDS_WHITELIST, value: "srvr,mntr,ruok"}
            - {name: ZOO_ADMINSERVER_ENABLED, value: "false"}
            - {name: ZOO_CFG_EXTRA, value: quorumListenOnAllIPs=true}
          ports: [{name: client, containerPort: 2181}]
          readinessProbe:
            exec: {command: [bash, -c, "echo ruok | nc -w 5 localhost 2181 | grep imok"]}
            initialDelaySeconds: 5
            periodSeconds: 5
            timeoutSeconds: 5
          volumeMounts:
            - {name: data, mountPath: /bitnami/zookeeper}
            - {name: conf, mountPath: /conf}
      volumes: [{name: conf, emptyDir: {}}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 8Gi}}}
