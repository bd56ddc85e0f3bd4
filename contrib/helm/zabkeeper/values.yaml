# The names and defaults follow Bitnami's chart for ZooKeeper where they can. rules.yaml says which of its other values
# are honoured, have no effect, or are refused. README.md has the procedures.
# Templates such as {{ .Release.Name }} work in the labels of objects and pods, in the rules for scheduling and ingress,
# in extra volumes, and in the annotations of Services.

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
fourlwCommandsWhitelist: srvr, mntr, ruok, isro
tickTime: 2000
syncLimit: 5
maxClientCnxns: 60
maxSessionTimeout: 40000
# Further lines for zoo.cfg.
extraConfig: ""
# Further settings of the node, as in docs/reference/configuration.md. Example: {Limits: {Clients: 10000}}
settings: {}
# As in Bitnami's image, a variable ZOO_CFG_a_b becomes the line a.b of zoo.cfg.
extraEnvVars: []
extraVolumes: []
extraVolumeMounts: []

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
  # `auto` closes the ports between the servers, 2888 and 3888, to all other pods. `true` closes all ports except those
  # of ZooKeeper's clients and, with metrics.enabled, those for metrics. `false` creates no policy.
  # `auto` opens the other ports despite your own policies, so an upgrade adds it only with `allowExternal: false`.
  enabled: auto
  # If false, only the pods with the label RELEASE-zookeeper-client: "true" reach the open ports. With `enabled: true`,
  # those for metrics stay open to all.
  allowExternal: true
  extraIngress: []

service:
  # ClusterIP, NodePort or LoadBalancer. nodePorts, loadBalancerSourceRanges and the like work as in Bitnami's chart.
  type: ClusterIP
  annotations: {}
  # The ports are fixed. Some parent charts read them.
  ports: {client: 2181}
containerPorts: {client: 2181}

# Allows one eviction at a time. `maxUnavailable: 0` forbids them.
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

# The first pod does not begin empty, but waits for a backup. Turn this off again after the restore.
restore: false
# Stops the nodes one after the other, and turns their data into ZooKeeper's files.
revert: false
