# shellcheck shell=sh
# Tokens, logins and ACLs.
# shellcheck source=nodes_lib.sh
. "$(dirname "$0")/nodes_lib.sh"

echo secret >token
echo 'Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_kafka="secret"; };' >jaas.conf
cp -R "$fixtures/0.4.0/tls/certs/." .
config 432 '"AdminTokenFile": "token", "AnonymousAccess": false, "ZooKeeperAddr": "'"$HOST"':4325",
  "Tls": {"Ca": "ca.crt", "Cert": "node-localhost/node.crt", "Key": "node-localhost/node.key", "Mode": "allow"},
  "ZooKeeper": {"JaasFile": "jaas.conf", "RequiredSchemes": ["sasl", "x509"], "PortUnification": true, "Tls": {}}' >node.json
ends 0 zabkeeper restore "$fixtures/0.4.0/converted.zkb" --config node.json
start node.json
export ZABKEEPER_ENDPOINTS="$HOST:4323"
ends 0 zabkeeper upgrade --raise --tls admin
ends 1 zabkeeper get late

ends 0 zabkeeper export late --tls admin
has 'key":"/late/acl"' 'has_acl":true'
ends 0 zabkeeper role add reader read:/late --tls admin
ends 0 zabkeeper user add ann --role reader --no-token --tls admin
zabkeeper access explain ann read late/acl --tls admin --output json >out
has 'allowed":false' 'refusing_acl":"/late/acl"'

ends 0 zabkeeper delete late/m --tls admin
ends 0 zabkeeper undelete late --from "$fixtures/0.4.0/converted.zkb" --yes --admin "$HOST:4324" --token-file token
ends 0 zabkeeper get late/m --tls admin
ends 0 zabkeeper du --admin "$HOST:4324" --token-file token
ends 0 zabkeeper top --seconds 1 --admin "$HOST:4324" --token-file token

echo kafka:secret >login
ends 0 zabkeeper zookeeper compare "$HOST:4325" "$HOST:4325" --path /late/m --sasl-file login --timeout 60s

exit "$failed"
