# In the style of the section `zookeeper` of Apache Pinot's chart.
enabled: true
urlOverride: other:2181/pinot
port: 2181
replicaCount: 1
heapSize: "1024"
jvmFlags: -Djute.maxbuffer=4000000
autopurge: {purgeInterval: 1, snapRetainCount: 5}
image: {PullPolicy: IfNotPresent}
persistence: {enabled: true, storageClass: ""}
resources: {requests: {memory: 1.25Gi}}
affinity: {}
