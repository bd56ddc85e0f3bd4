# shellcheck shell=sh
# Exit codes and the commands around a node.
# shellcheck source=lib.sh
. "$(dirname "$0")/lib.sh"

# 2: the command line, a key or a file is wrong.
ends 2 zabkeeper
ends 2 zabkeeper frobnicate
ends 2 zabkeeper set key
ends 2 zabkeeper set a//b value
ends 2 zabkeeper set key --file nowhere
ends 2 zabkeeper get key --endpoints nowhere
ends 2 zabkeeper get key --timeout soon
ends 2 zabkeeper set key --option
head -c 1048577 /dev/zero >large
ends 2 zabkeeper set key --file large
# 3: certainly not done.
ends 3 zabkeeper set key value --endpoints 127.0.0.1:1 --timeout 100ms
grep -q '^zabkeeper: certainly not done' err || fail "it does not say that nothing was done: $(cat err)"
ends 3 zabkeeper status --endpoints 127.0.0.1:1 --timeout 100ms
# 6: the result cannot be written.
if [ -e /dev/full ]; then
    zabkeeper list --count >/dev/full 2>err
    [ $? = 6 ] || fail "the exit code of a result that cannot be written is not 6"
fi
ends 0 zabkeeper --version
grep -q '^zabkeeper [0-9]' out || fail "the version: $(cat out)"
ends 0 zabkeeper --help

# Where the nodes are.
endpoints=$ZABKEEPER_ENDPOINTS
ends 0 zabkeeper set key value --endpoints "127.0.0.1:1, $endpoints"
echo "{\"Peer\": [{\"RequestAddr\": \"$endpoints\"}]}" >client.json
prints value zabkeeper get key --config client.json
prints value env ZABKEEPER_TIMEOUT=5s zabkeeper get key

# The status.
ends 0 zabkeeper status
head -1 out | grep -q '^node  *address  *role  *epoch ' || fail "the head of the table: $(cat out)"
sed -n 2p out | grep -q "^n1  *$endpoints  *leading  *e1 " || fail "the line of a node: $(cat out)"
ends 0 zabkeeper status --output json
has 'leader":"n1"' 'nodes' "address\":\"$endpoints\"" 'reached":true' 'node":"n1"' 'role":"leading"' \
    'serving":true' 'epoch":1' accepted_epoch round base last durable committed applied revision digest \
    'lag":0' 'same":null' log_bytes waiting incarnation longest_turn_ms 'strays":\[\]' 'obstacles":\[\]'

# A node under a supervisor.
cat >one.json <<EOF
{
  "Host": {"ElectionAddr": "$HOST:4321", "MessageAddr": "$HOST:4322", "RequestAddr": "$HOST:4323"},
  "Peer": [], "DataDir": "data", "Limits": {"FreeBytes": 0}
}
EOF
prints "one.json: in order
node n1: election $HOST:4321, messages $HOST:4322, requests $HOST:4323
data directory $(pwd -P)/data (not there: a start makes it, and the node begins empty)" \
    zabkeeper server --check --config one.json
ends 2 zabkeeper server --config nowhere.json
echo '{"Host": {}}' >wrong.json
ends 2 zabkeeper server --check --config wrong.json
grep -q '^zabkeeper server: wrong.json: Host.ElectionAddr: ' err || fail "it does not name the field: $(cat err)"

# Every field that a configuration may have.
cat >whole.json <<'EOF'
{
  "Host": {"Id": 2, "ElectionAddr": "b:1", "MessageAddr": "b:2", "RequestAddr": "b:3", "ListenIp": "0.0.0.0"},
  "Peer": [
    {"Id": 1, "ElectionAddr": "a:1", "MessageAddr": "a:2", "RequestAddr": "a:3"},
    {"Id": 3, "ElectionAddr": "[::1]:1", "MessageAddr": "[::1]:2"}
  ],
  "DataDir": "/var/lib/zabkeeper",
  "Timeouts": {
    "ResendMinMs": 50, "ResendMaxMs": 500, "FinalizeMs": 40, "InitMs": 3000, "SyncMs": 800, "PingMs": 100,
    "RedialMs": 20, "DiskMs": 5000
  },
  "Limits": {
    "RetainBytes": 4096, "RetainEntries": 1, "JournalBytes": 0, "CheckpointBytes": 4096, "CheckpointEntries": 1,
    "ValueBytes": 1, "FreeBytes": 0, "TreeBytes": 1048576, "TreeKeys": 1000, "Clients": 1, "ClientsPerAddress": 1,
    "ClientsBytes": 4194304, "ClientRequests": 1, "ClientBufferBytes": 65536, "ClientStallMs": 1,
    "ClientBytesPerSecond": 1, "ClientRequestMs": 1, "ClientIdleMs": 1, "PeerBufferBytes": 1048576
  }
}
EOF
ends 0 zabkeeper server --check --config whole.json
grep -q '^node n2: election b:1, messages b:2, requests b:3$' out || fail "the node of a whole configuration: $(cat out)"

mkfifo ready
# serves COMMAND...: starts a node, uses it once it is ready, and asks it to stop.
serves() {
    "$@" >ready 2>log &
    pid=$!
    read -r line <ready
    [ "$line" = "ready node=n1 election=$HOST:4321 message=$HOST:4322 request=$HOST:4323" ] ||
        fail "the line of a node that is ready: $line ($(cat log))"
    ends 0 zabkeeper set kept 1 --config one.json
    kill $pid
    wait $pid || fail "exit code $? after SIGTERM: $*"
}
serves zabkeeper server --config one.json --log warn
serves zabkeeper server -config one.json -data-dir data
serves gometa -config=one.json
echo | zabkeeper server --config one.json --watch-stdin >out 2>err || fail "exit code $? after a line on stdin"
# 3: the data directory is damaged, or another node's.
sed 's/"Peer": \[\]/"Peer": [{"ElectionAddr": "a:1", "MessageAddr": "a:2"}]/' one.json >other.json
ends 3 zabkeeper server --config other.json

exit $failed
