# In the style of the section `zookeeper` of Apache DolphinScheduler's chart.
enabled: true
image: {registry: docker.io, repository: bitnamilegacy/zookeeper, tag: 3.8.4}
service: {port: 2181}
fourlwCommandsWhitelist: srvr,ruok,wchs,cons
persistence: {enabled: false, size: 20Gi, storageClass: "-"}
