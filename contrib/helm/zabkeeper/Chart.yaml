apiVersion: v2
name: zabkeeper
description: A replacement for ZooKeeper that forms, grows, shrinks and heals without an operator
type: application
version: 0.12.0
appVersion: 0.12.0
kubeVersion: ">=1.27.0-0"
keywords: [zookeeper]
annotations:
  # Stands in for the default image of Bitnami's chart. It is the default of image.repository too.
  zabkeeper/image: zabkeeper-zookeeper
