# shellcheck shell=sh
# The tools for ZooKeeper, and the options around them.
# shellcheck source=nodes_lib.sh
. "$(dirname "$0")/nodes_lib.sh"

printf '%s\n' tickTime=3000 initLimit=10 syncLimit=5 "dataDir=$PWD/missing" clientPort=2181 \
    server.1=zk1:2888:3888 server.2=zk2:2888:3888 server.3=zk3:2888:3888 >zoo.cfg
ends 0 zabkeeper zookeeper config zoo.cfg --id 2
tr -d ' \n' <out >compact && mv compact out
has 'MessageAddr":"zk2:2888"' 'ElectionAddr":"zk2:3888"' 'RequestAddr":"zk2:5003"' 'Id":2' Peer DataDir ZooKeeperAddr \
    'MinSessionMs":6000' 'MaxSessionMs":60000'
ends 0 zabkeeper zookeeper config zoo.cfg --id 2 --join --host zk4
has Join
ends 2 zabkeeper zookeeper config zoo.cfg --id 4

ends 0 zabkeeper zookeeper convert "$fixtures/0.3.0/zookeeper" converted.zkb --output json
has source snapshot logs transactions last_zxid kept 'znodes":23' 'ephemeral_znodes":2' 'containers":2' 'ttl_znodes":2' \
    'znodes_with_acl":4' 'sessions":1' dropped quotas reserved_znodes file file_bytes memory_bytes warnings next_command
ends 2 zabkeeper zookeeper convert "$fixtures/0.3.0/zookeeper" converted.zkb
ends 0 zabkeeper zookeeper convert "$fixtures/0.3.0/zookeeper/version-2" converted.zkb --force
ends 2 zabkeeper zookeeper convert nothing never.zkb
ends 0 zabkeeper inspect converted.zkb --values --output json
has 'key":"/late/acl"' acl

# One node gets the backup of this program, and the other one that of the release.
echo 'super:D/InIHSb7yEEbrWz8b9l71RjZJU=' >super-digest
echo 'super:test' >super
settings='"ZooKeeper": {"SuperDigestFile": "super-digest", "Words": ["*"], "MaxSessionMs": 60000}'
config 432 "\"ZooKeeperAddr\": \"$HOST:4325\", $settings" >a.json
config 433 "\"ZooKeeperAddr\": \"$HOST:4335\", $settings" >b.json
ends 0 zabkeeper restore converted.zkb --config a.json
ends 0 zabkeeper restore "$fixtures/0.3.0/converted.zkb" --config b.json
start a.json
[ "${ready##* }" = "zookeeper=$HOST:4325" ] || fail "the line of a node that is ready: $ready"
start b.json
prints top zabkeeper get late --endpoints "$HOST:4333"
export ZABKEEPER_ENDPOINTS="$HOST:4323"
ends 1 zabkeeper get late/acl

# The converted session may expire meanwhile, so ephemeral nodes are ignored.
# shellcheck disable=SC2317 # `ends` calls it.
# shellcheck disable=SC2329 # `ends` calls it.
compare() { zabkeeper zookeeper compare "$HOST:4325" "$HOST:4335" --output json "$@"; }
ends 0 compare --digest-file super --ignore ephemeral
has 'event":"summary"' 'equal":true' nodes 'differences":0' 'unreadable":0' ignored changed
ends 3 compare --a-digest-file super --path /late/acl
has 'event":"unreadable"' 'path":"/late/acl"' 'side":"b"' reason
prints '' zabkeeper set late/m changed
ends 1 compare --path /late/m --ignore zxids,times
has 'event":"difference"' 'field":"data"' a b 'excerpt":"changed"' 'equal":false'
ends 0 zabkeeper zookeeper convert "$HOST:4325/late" copied.zkb --digest-file super --allow-changes

ends 0 zabkeeper backup today.zkb --config a.json --timeout 60s
ends 0 zabkeeper backup today.zkb --admin "http://$HOST:4324"
ends 0 zabkeeper export late/m
has 'key":"/late/m"'
ends 0 zabkeeper bench --zookeeper "$HOST:4325" --connections 1 --keys 10 --duration 200ms --warmup 0s --output json
has 'protocol":"zookeeper"'

mkfifo events
zabkeeper watch late/m --initial --output json >events 2>err &
nodes="$nodes $!"
grep -m 1 '"present"' events >out
has 'key":"/late/m"' 'value":"changed"'

exit "$failed"
