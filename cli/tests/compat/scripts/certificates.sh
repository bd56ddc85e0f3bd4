# shellcheck shell=sh
# Certificates, users and roles.
# shellcheck source=nodes_lib.sh
. "$(dirname "$0")/nodes_lib.sh"

ends 0 zabkeeper certs init --dir new --ensemble staging --valid-for 90d --output json
has 'kind":"authority"' path expires_at_ms 'ensemble":"staging"'
ends 2 zabkeeper certs init --dir new
ends 0 zabkeeper certs node zk1.example.com --dir new --output json
has 'kind":"node"' 'hosts":\["zk1.example.com"\]'
ends 0 zabkeeper certs client reports --dir new --out elsewhere --output json
has 'kind":"client"' 'user":"reports"'
ends 0 zabkeeper certs show elsewhere/client.crt --output json
has path 'ensemble":"staging"' 'names":\["reports.user.staging.zabkeeper.internal"\]' starts_at_ms expires_at_ms \
    usages subject issuer
ends 0 zabkeeper certs replace-ca --dir new elsewhere
ends 0 zabkeeper certs replace-ca --dir new elsewhere --finish --force
for file in authority/ca.key certs/ca.crt certs/node-zk1.example.com/node.crt certs/node-zk1.example.com/node.key; do
    [ -s "new/$file" ] || fail "no file $file"
done

# The CA of the release issues and renews certificates, which a node with its original files accepts.
cp -R "$fixtures/0.3.0/tls/." .
cp -R certs/node-localhost node
ends 0 zabkeeper certs renew certs/admin --valid-for 1d
ends 0 zabkeeper certs client reports
echo 'kafka:secret' >sasl
config 432 '"Tls": {"Ca": "node/ca.crt", "Cert": "node/node.crt", "Key": "node/node.key", "Mode": "require"},
  "ZooKeeper": {"Tls": {"Addr": "'"$HOST"':4325", "ClientAuth": "need"}, "SaslUsersFile": "sasl"}' >node.json
ends 0 zabkeeper server --check --config node.json
start node.json
[ "${ready##* }" = "zookeeper-tls=$HOST:4325" ] || fail "the line of a node that is ready: $ready"
export ZABKEEPER_ENDPOINTS="$HOST:4323"
prints '' zabkeeper set billing/total 12 --tls certs/admin
ends 5 zabkeeper get billing/total
export ZABKEEPER_TLS="$PWD/certs/admin"

ends 0 zabkeeper role add billing read,write,watch:/billing --output json
has revision 'role":"billing"'
ends 0 zabkeeper role grant billing read:/shared write:/shared
ends 0 zabkeeper role revoke billing write:/shared
ends 0 zabkeeper role add operators admin:/
ends 0 zabkeeper user add billing --role billing --no-token --output json
has revision 'user":"billing"'
ends 0 zabkeeper user add reports --out reports --output json
has token_id path
token=$(number token_id)
ends 0 zabkeeper user grant reports billing operators
ends 0 zabkeeper user revoke reports operators
ends 0 zabkeeper user certificate-names reports reports.example.com
ends 0 zabkeeper user token add billing --output json
has token_id token
ends 0 zabkeeper user show reports --output json
has 'user":"reports"' id 'roles":\["billing"\]' "token_ids\":\\[$token\\]" \
    'certificate_names":\["reports.example.com"\]'
ends 0 zabkeeper user list --output json
has 'user":"billing"' 'user":"reports"'
ends 0 zabkeeper role show billing --output json
has grants 'permission":"read"' 'prefix":"/shared"' 'users":\["billing","reports"\]'
ends 1 zabkeeper role delete billing
ends 0 zabkeeper role delete operators
ends 0 zabkeeper role list --output json
has 'role":"billing"' grants

ends 0 zabkeeper access log-only --output json
has revision 'mode":"log-only"'
prints '' zabkeeper set shared/motd hello --tls reports
ends 0 zabkeeper access on
ends 0 zabkeeper access --output json
has 'mode":"on"' 'caller":"admin"' 'admin":true'
for user in reports certs/reports; do
    ends 0 zabkeeper access --tls "$user" --output json
    has 'caller":"user"' 'user":"reports"' 'admin":false'
    prints 12 zabkeeper get billing/total --tls "$user"
    ends 1 zabkeeper set shared/motd goodbye --tls "$user"
    ends 1 zabkeeper user list --tls "$user"
done
ends 0 zabkeeper access explain reports read shared/motd --output json
has 'user":"reports"' 'permission":"read"' 'key":"/shared/motd"' 'allowed":true' mode roles
ends 1 zabkeeper access explain reports write shared/motd
ends 0 zabkeeper status --output json
has 'access":"on"' tls release storage keys sessions state_bytes state_limit_bytes disk_free_bytes disk_size_bytes \
    'split_brain":null' quorum voters available 'size":1' 'tolerated_failures":0'

ends 0 zabkeeper backup today.zkb --admin "$HOST:4324"
ends 0 zabkeeper inspect today.zkb
echo 'kafka:secret' >login
ends 0 zabkeeper zookeeper compare "$HOST:4325" "$HOST:4325" --tls-ca certs/ca.crt --tls-server-name localhost \
    --tls-cert certs/billing/client.crt --tls-key certs/billing/client.key --sasl-file login --path /billing

ends 0 zabkeeper user token revoke reports "$token"
ends 5 zabkeeper get billing/total --tls reports
ends 0 zabkeeper user delete reports
ends 0 zabkeeper access off

exit "$failed"
