# Unlike replicaCount, this name means nothing to our chart, as if the release used Bitnami's default.
servers: 3
