# Three nodes on one machine, for development and tests. See docs/containers.md.
#
#   docker compose -f contrib/compose.yaml up --detach --build --wait
#
# The ports have neither TLS nor authentication, so they are published only on the loopback address.
name: zabkeeper

x-environment: &environment
  INITIAL_HOSTS: node1 node2 node3
  # The nodes form an ensemble only if all three volumes are empty.
  NODE_BOOTSTRAP: "true"
  NODE_SETTINGS: |
    {"AdminAddr": "0.0.0.0:5004", "AdminKeyApi": true, "ZooKeeperAddr": "0.0.0.0:2181", "History": {"Hours": 24}}
  ZABKEEPER_ENDPOINTS: node1:5003,node2:5003,node3:5003

x-node: &node
  build:
    context: ..
    dockerfile: contrib/Containerfile
  entrypoint: [zabkeeper-start-node]
  restart: unless-stopped
  stop_grace_period: 5m
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  healthcheck:
    # The image has no curl.
    test:
      - CMD
      - bash
      - -c
      - exec 3<>/dev/tcp/127.0.0.1/5004 && printf 'HEAD /readyz HTTP/1.0\r\n\r\n' >&3 && grep -q '^HTTP/1.. 200' <&3
    interval: 5s
    timeout: 5s
    start_period: 1m

services:
  node1:
    <<: *node
    environment:
      <<: *environment
      NODE_HOST: node1
    volumes: ["node1:/data"]
    ports: ["127.0.0.1:4213:5003", "127.0.0.1:4214:5004", "127.0.0.1:2181:2181"]
  node2:
    <<: *node
    environment:
      <<: *environment
      NODE_HOST: node2
    volumes: ["node2:/data"]
    ports: ["127.0.0.1:4223:5003", "127.0.0.1:4224:5004", "127.0.0.1:2182:2181"]
  node3:
    <<: *node
    environment:
      <<: *environment
      NODE_HOST: node3
    volumes: ["node3:/data"]
    ports: ["127.0.0.1:4233:5003", "127.0.0.1:4234:5004", "127.0.0.1:2183:2181"]

volumes:
  node1:
  node2:
  node3:
