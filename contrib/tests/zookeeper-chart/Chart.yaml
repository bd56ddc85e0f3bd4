apiVersion: v2
name: zookeeper
description: ZooKeeper with the names and paths of Bitnami's chart, and the variables of Docker's official image
version: 1.0.0
