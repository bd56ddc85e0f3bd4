# In the style of the section `zookeeper` of SigNoz's chart for ClickHouse.
enabled: true
replicaCount: 1
nameOverride: ""
fullnameOverride: ""
namespaceOverride: ""
image: {registry: null, repository: signoz/zookeeper, tag: 3.7.1}
logLevel: INFO
autopurge: {purgeInterval: 1}
pdb: {create: false}
podAnnotations: {signoz.io/scrape: "true"}
metrics: {enabled: true, service: {annotations: {}}}
livenessProbe: {enabled: false}
customLivenessProbe: {exec: {command: [curl, "http://localhost:8080/commands/ruok"]}}
persistence: {enabled: true, existingClaim: "", storageClass: null, accessModes: [ReadWriteOnce], size: 8Gi}
resources: {limits: {}, requests: {memory: 256Mi, cpu: 100m}}
