# The keys of releases 6 and 7 of Bitnami's chart that were renamed later, at their defaults.
updateStrategy: RollingUpdate
podDisruptionBudget: {maxUnavailable: 1}
allowAnonymousLogin: true
auth: {enabled: false, clientUser: null, clientPassword: null, serverUsers: null, serverPasswords: null}
securityContext: {enabled: true, fsGroup: 1001, runAsUser: 1001}
service:
  port: 2181
  followerPort: 2888
  electionPort: 3888
  tlsClientPort: 3181
  publishNotReadyAddresses: true
  nodePorts: {client: "", clientTls: ""}
  tls:
    {client_enable: false, quorum_enable: false, disable_base_client_port: false, client_port: 3181,
     client_keystore_path: /tls_key_store/key_store_file, client_keystore_password: ""}
networkPolicy: {enabled: false}
topologySpreadConstraints: {}
