# The names and defaults follow Bitnami's chart for ZooKeeper where they can. values.schema.json refuses all values that
# this chart cannot honour. docs/kubernetes.md has the procedures.

# The image that stands in for ZooKeeper's: the target `zookeeper` of contrib/Containerfile.
image:
  registry: ""
  repository: zabkeeper-zookeeper
  # By default, the version of the chart.
  tag: ""
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# One change must keep a majority of the present servers, as from 5 to 3.
replicaCount: 3
# The myid of the first pod.
minServerId: 1

# The objects are named RELEASE-zookeeper, unless the name of the release contains this one.
nameOverride: zookeeper
fullnameOverride: ""
clusterDomain: cluster.local
# The longest time for which DNS may return the old address of a pod. A pod becomes ready only after that.
dnsCacheSeconds: 30

persistence:
  # Without claims, the data survives the loss of one pod at a time.
  enabled: true
  # "-" selects no class.
  storageClass: ""
  accessModes: [ReadWriteOnce]
  size: 8Gi
  annotations: {}
  labels: {}
  # For a single server: a claim to use instead.
  existingClaim: ""
  # The claims are named data-POD. Change these two only to take over claims with another layout.
  mountPath: /bitnami/zookeeper
  # By default, MOUNT_PATH/data.
  dataDir: ""
  dataLogDir:
    name: data-log
    size: 8Gi
# The mount path of a second claim with ZooKeeper's logs. Only a takeover needs it.
dataLogDir: ""

# A third of the memory limit is available for data. A CPU limit would pause the leader, and cause elections.
resources: {}
# Without `resources`, this selects the memory, as in Bitnami's chart: nano, micro, small and so on. By default, 512Mi.
resourcesPreset: ""

# ZooKeeper's settings. Of the Java flags, only the -D options have an effect.
jvmFlags: ""
fourlwCommandsWhitelist: srvr, mntr, ruok
tickTime: 2000
maxClientCnxns: 60
maxSessionTimeout: 40000
# Further lines for zoo.cfg.
extraConfig: ""
# Further settings of the node, as in docs/configuration.md. Example: {Limits: {Clients: 10000}}
settings: {}
extraEnvVars: []

certificates:
  # A Secret with ca.crt, tls.crt and tls.key of a node. It turns on TLS between the nodes, and the client port 3181.
  secretName: ""
  # `require` also closes the port 2181. A running ensemble needs an upgrade with `allow` first.
  mode: require-internode
  # Whether clients of the port 3181 must present a certificate: need, want or none.
  clientAuth: need

jaas:
  # A Secret with the key jaas.conf, and any keytab. It is mounted at /jaas.
  secretName: ""
  requireLogin: true

metrics:
  # Serves ZooKeeper's metrics at this port, and adds a Service for them and for Zabkeeper's own at port 5004.
  enabled: false
  containerPort: 9141
  serviceMonitor:
    enabled: false
    namespace: ""
    interval: ""
    scrapeTimeout: ""
    labels: {}

networkPolicy:
  enabled: false
  # If false, only the pods with the label RELEASE-zookeeper-client: "true" reach the client ports.
  allowExternal: true
  extraIngress: []

# These are fixed. Some parent charts read them.
containerPorts: {client: 2181}
service:
  type: ClusterIP
  ports: {client: 2181}

pdb:
  create: true

# `soft` prefers different machines, and `hard` requires them. `affinity` replaces both.
podAntiAffinityPreset: soft
affinity: {}
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName: ""
podLabels: {}
podAnnotations: {}
commonLabels: {}
commonAnnotations: {}
# The pods need no permissions, so none is created. A name counts only with `create: false`.
serviceAccount:
  create: false
  name: ""

# Without `enabled`, the platform must assign the ids. That is the default on OpenShift.
podSecurityContext:
  enabled: true
  fsGroup: 1001
containerSecurityContext:
  enabled: true
  runAsUser: 1001
  runAsGroup: 1001

# Stops the nodes one after the other, and turns their data into ZooKeeper's files.
revert: false
