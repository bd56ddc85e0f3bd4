# What the chart does with each value that is not empty. The first rule whose `keys` match the value's path decides.
# If the value, written as JSON, matches `honoured`, it has its usual meaning. If it matches `harmless`, the notes say
# that it has no effect. Otherwise, the chart refuses it with the `remedy`. All patterns must match as a whole.
# The values under `global` are shared with other charts, so no rule judges them.
# Keys that values.yaml lacks are those of Bitnami's chart since its release 5, or of its parent charts.

# The chart's own values.
- keys:
    - 'enabled|(url|urlOverride)(\..*)?'
    - 'image\.(registry|repository|tag|digest|pullSecrets)'
    - '(name|fullname)Override|clusterDomain|jvmFlags|extraConfig|extraEnvVars|extraVolumes|extraVolumeMounts'
    - '(settings|resources|affinity|nodeSelector|dnsConfig|(pod|common)(Labels|Annotations))\..*'
    - 'tolerations|topologySpreadConstraints|priorityClassName|schedulerName|hostAliases|dnsPolicy'
    - 'persistence\.(storageClass|accessModes|size|existingClaim|dataLogDir\.(name|size))'
    - 'persistence\.(annotations|labels|selector|dataLogDir\.selector)\..*'
    - '(certificates|jaas)\.secretName|networkPolicy\.extraIngress|serviceAccount\.name'
    - 'metrics\.serviceMonitor\.(namespace|interval|scrapeTimeout|(labels|additionalLabels|selector)\..*)'
    - '(service|service\.headless|metrics\.service)\.annotations\..*'
    - 'service\.(clusterIP|loadBalancer(IP|Class|SourceRanges)|externalTrafficPolicy|nodePorts\.(client|tls))'
    - 'service\.sessionAffinity(Config\..*)?'
  honoured: '.*'
- keys:
    - 'revert|restore|pdb\.create|jaas\.requireLogin|networkPolicy\.allowExternal'
    - '(persistence|metrics|metrics\.serviceMonitor|podSecurityContext|containerSecurityContext)\.enabled'
  honoured: 'true|false'
  remedy: write true or false, without quotes
- keys: ['replicaCount']
  honoured: '"?([1-9]|1[0-5])"?'
  remedy: choose from 1 to 15 servers
- keys: ['minServerId']
  honoured: '"?(1?\d?\d|200)"?'
  remedy: choose a number from 0 to 200
- keys: ['dnsCacheSeconds|maxClientCnxns']
  honoured: '"?\d+"?'
  remedy: write a whole number
- keys: ['tickTime|maxSessionTimeout|containerSecurityContext\.runAsUser']
  honoured: '"?[1-9]\d*"?'
  remedy: write a whole number above 0
- keys: ['syncLimit']
  honoured: '"?[1-9]\d*"?'
  harmless: '.*'
- keys: ['podSecurityContext\.fsGroup|containerSecurityContext\.runAsGroup']
  honoured: '"?[1-9]\d*"?'
  harmless: '0'
  remedy: write a whole number
- keys: ['metrics\.containerPort']
  honoured: '"?(10(2[4-9]|[3-9]\d)|1[1-9]\d\d|[2-9]\d{3}|[1-6]\d{4})"?'
  remedy: choose a port from 1024 to 65535
- keys: ['dataLogDir']
  honoured: '"(/[\w.-]+)+/?"'
  remedy: write an absolute path without spaces
- keys: ['persistence\.(mountPath|dataDir)']
  honoured: '"(/[\w.-]+)+"'
  remedy: write an absolute path without spaces, and without a slash at its end
- keys: ['fourlwCommandsWhitelist']
  honoured: '"[a-z*, ]*"'
  remedy: list four-letter words, separated by commas
- keys: ['image\.pullPolicy']
  honoured: '"(Always|IfNotPresent|Never)"'
  remedy: choose Always, IfNotPresent or Never
- keys: ['resourcesPreset']
  honoured: '"(none|nano|micro|small|medium|large|2?xlarge)"'
  remedy: choose none, nano, micro, small, medium, large, xlarge or 2xlarge, or set resources
- keys: ['certificates\.mode']
  honoured: '"(allow|require-internode|require)"'
  remedy: choose allow, require-internode or require
- keys: ['certificates\.clientAuth']
  honoured: '"(need|want|none)"'
  remedy: choose need, want or none
- keys: ['networkPolicy\.enabled']
  honoured: 'true|false|"auto"'
  remedy: choose auto, true or false
- keys: ['podAntiAffinityPreset']
  honoured: '"(soft|hard)"'
  remedy: choose soft or hard, or set affinity
- keys: ['service\.type']
  honoured: '"(ClusterIP|NodePort|LoadBalancer)"'
  remedy: choose ClusterIP, NodePort or LoadBalancer

# Access.
- keys: ['auth\.(client\.)?enabled']
  honoured: 'false'
  remedy: put the users into a JAAS file, name its Secret in jaas.secretName, and set this value to false
- keys: ['allowAnonymousLogin']
  honoured: 'true'
  remedy: put the users into a JAAS file, name its Secret in jaas.secretName, and set this value to true
- keys: ['auth\.quorum\.enabled|tls\.((client|quorum)\.)?enabled|service\.tls\.(client|quorum)_enable']
  honoured: 'false'
  remedy: put PEM files into a Secret, name it in certificates.secretName, and set this value to false
- keys: ['service\.(disableBaseClientPort|tls\.disable_base_client_port)']
  honoured: 'false'
  remedy: close the port 2181 with certificates.secretName and certificates.mode=require, and set this value to false
- keys: ['networkPolicy\.allowExternalEgress']
  honoured: 'true'
  remedy: the chart restricts no egress; write a NetworkPolicy of your own for that, and set this value to true
- keys: ['networkPolicy\.ingressNS(Pod)?MatchLabels\..*']
  remedy: admit these clients with a rule in networkPolicy.extraIngress instead
- keys: ['networkPolicy\.extraEgress']
  harmless: '.*'
- keys: ['(networkPolicy|certificates|jaas)\..*']
  remedy: the chart has no such value; correct its name, or remove it
- keys: ['containerSecurityContext\.(privileged|allowPrivilegeEscalation)']
  honoured: 'false'
  remedy: the pods meet the standard `restricted`; set this value to false
- keys: ['(pod|container)SecurityContext\.(runAsNonRoot|readOnlyRootFilesystem)']
  honoured: 'true'
  harmless: '.*'
- keys: ['(pod|container)SecurityContext\.seccompProfile\.type']
  honoured: '"RuntimeDefault"'
  remedy: the pods always use the profile RuntimeDefault; remove this value
- keys: ['containerSecurityContext\.capabilities\.(drop|add)|podSecurityContext\.fsGroupChangePolicy']
  harmless: '.*'
- keys: ['securityContext\.(enabled|fsGroup|runAsUser)|podSecurityContext\.runAs(User|Group)']
  harmless: 'true|false|1001'
  remedy: use podSecurityContext.fsGroup and containerSecurityContext.runAsUser instead
- keys: ['((pod|container)S|s)ecurityContext\..*']
  remedy: the pods have a fixed security context that meets the standard `restricted`; remove this value
- keys: ['serviceAccount\.create']
  honoured: 'false'
  harmless: '.*'
- keys: ['(auth|tls|service\.tls|serviceAccount|volumePermissions|autopurge|metrics\.serviceMonitor)\..*']
  harmless: '.*'

# Availability.
- keys: ['pdb\.maxUnavailable']
  honoured: '"?(0%?|1)"?'
  harmless: '"?\d+%?"?'
  remedy: write 1, or 0 to forbid evictions
- keys: ['pdb\.minAvailable']
  honoured: '.*'
- keys: ['podDisruptionBudget\.(enabled|create|maxUnavailable)']
  harmless: 'true|false|"?[1-9]"?'
  remedy: use pdb.maxUnavailable instead
- keys: ['(pdb|podDisruptionBudget)\..*']
  remedy: use pdb.create, pdb.maxUnavailable or pdb.minAvailable instead
- keys: ['podManagementPolicy']
  honoured: '"Parallel"'
  remedy: a pod is ready only together with a majority, so choose Parallel
- keys: ['updateStrategy\.rollingUpdate\.maxUnavailable']
  harmless: '.*'
- keys: ['updateStrategy(\..*)?|rollingUpdatePartition']
  honoured: '"RollingUpdate"|0'
  remedy: a rollout always replaces all pods, one at a time; remove this value
- keys: ['podAffinityPreset|nodeAffinityPreset\.type']
  remedy: write this rule in affinity instead
- keys: ['metrics\.prometheusRule\.enabled']
  honoured: 'false'
  remedy: create the PrometheusRule yourself, for example from contrib/prometheus-alerts.yml, and set this value to false

# Addresses, data and programs.
- keys: ['port|containerPort|service\.port|(containerPorts|service\.ports)\.client']
  honoured: '"?2181"?'
  remedy: the client port is always 2181; set this value to that, or add a Service of your own
- keys: ['tlsContainerPort|service\.tlsClientPort|(containerPorts|service\.ports)\.tls']
  honoured: '"?3181"?'
  remedy: the client port with TLS is always 3181; set this value to that, or add a Service of your own
- keys: ['(follower|election)ContainerPort|service\.(follower|election)Port']
  honoured: '"?[23]888"?'
  remedy: the servers always use the ports 2888 and 3888; remove this value
- keys: ['(containerPorts|service\.ports)\.(follower|election)']
  honoured: '"?[23]888"?'
  remedy: the servers always use the ports 2888 and 3888; remove this value
- keys: ['service\.nodePorts\.clientTls']
  remedy: use service.nodePorts.tls instead
- keys: ['service\.(extraPorts|headless\.servicenameOverride)']
  remedy: add a Service of your own instead
- keys: ['namespaceOverride']
  remedy: install the chart as a release of its own in that namespace
- keys: ['config|configuration|existingConfigmap|zooServers']
  remedy: the chart writes zoo.cfg itself; put further lines into extraConfig
- keys: ['extraEnvVars(CM|Secret)']
  remedy: the chart cannot see whether these variables restrict access; list them in extraEnvVars
- keys: ['persistence\.dataLogDir\.existingClaim']
  remedy: name the claim data-log-POD instead
- keys: ['command|args']
  harmless: '\["/scripts/setup\.sh"\]'
  remedy: the pods have a fixed command; remove this value, and put settings into extraConfig
- keys: ['diagnosticMode\.enabled']
  honoured: 'false'
  remedy: stop a node with `kubectl annotate pod POD zabkeeper/stop=true` instead
- keys: ['sidecars|initContainers|lifecycleHooks\..*']
  remedy: the pods have one container and no further hooks; remove this value, or patch the rendered StatefulSet
- keys: ['extraDeploy']
  remedy: create these objects yourself, or in a parent chart

# All other keys. One that sounds like a restriction may be misspelt, or come from another chart.
- keys: ['(?i).*(auth|tls|ssl|sasl|jaas|kerberos|certificate|networkpolic).*enabled?']
  harmless: 'false'
  remedy: &unknown the chart has no such value; restrict access with jaas, certificates or networkPolicy, or remove it
- keys: ['(?i).*(auth|tls|ssl|sasl|jaas|kerberos|certificate|networkpolic|anonymous).*']
  remedy: *unknown
- keys: ['.*']
  harmless: '.*'
