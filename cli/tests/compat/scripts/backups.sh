# shellcheck shell=sh
# Commands that save and restore data.
# On the address HOST, the ports 4321 to 4334 are free.
# shellcheck source=lib.sh
. "$(dirname "$0")/lib.sh"

# config DATA_DIR: prints the configuration of a single node.
config() {
    cat <<END
{
  "Host": {"ElectionAddr": "$HOST:4321", "MessageAddr": "$HOST:4322", "RequestAddr": "$HOST:4323"},
  "Peer": [], "DataDir": "$1", "AdminAddr": "$HOST:4324", "Limits": {"FreeBytes": 0}
}
END
}

mkfifo ready
node=
trap '[ -z "$node" ] || kill "$node" 2>/dev/null' EXIT
# start ARGUMENT...: starts a node, and waits until it serves clients.
start() {
    zabkeeper server "$@" >ready 2>log &
    node=$!
    read -r line <ready
    [ "$line" = "ready node=n1 election=$HOST:4321 message=$HOST:4322 request=$HOST:4323 admin=$HOST:4324" ] ||
        fail "the line of a node that is ready: $line ($(cat log))"
    ends 0 zabkeeper list --endpoints "$HOST:4323" --timeout 30s
}
stop() {
    kill "$node"
    wait "$node" || fail "exit code $? after SIGTERM: $(cat log)"
    node=
}

# Keys as lines of JSON.
prints '' zabkeeper set app/text hello
printf '\377' | zabkeeper set app/binary - || fail "a binary value"
prints '' zabkeeper add cache x --ttl 1h
ends 0 zabkeeper export
has 'key":"/app/text"' 'value":"hello"' 'value_base64":"/w=="' 'owner":{"time_to_live_ms":3600000}'
cp out keys.json
ends 0 zabkeeper export app
has 'key":"/app/binary"'
grep -q /cache out && fail "an export of app contains other keys"

config data >first.json
start --config first.json
export ZABKEEPER_ENDPOINTS="$HOST:4323"
ends 0 zabkeeper import keys.json --output json
has 'keys":4'
echo '{"key": "/piped", "value": "1"}' | zabkeeper import - 2>err >out || fail "an import from stdin: $(cat err)"
echo 'no JSON' >wrong.json
ends 2 zabkeeper import wrong.json
ends 0 zabkeeper list --recursive --values
cp out expected

# Backups: without a token on the same machine, then with a token.
ends 0 zabkeeper backup today.zkb --admin "$HOST:4324"
zabkeeper backup - --admin "$HOST:4324" >piped.zkb 2>err || fail "a backup to stdout: $(cat err)"
ends 3 zabkeeper backup never.zkb --admin "$HOST:4334"
[ ! -e never.zkb ] || fail "a failed backup has left a file"
stop
echo secret >token
start --config first.json --admin-addr "$HOST:4324" --admin-token-file token
ends 3 zabkeeper backup never.zkb --admin "$HOST:4324"
ends 0 zabkeeper backup token.zkb --admin "$HOST:4324" --token-file token
ends 1 zabkeeper inspect data
stop

for source in today.zkb piped.zkb token.zkb "$(dirname "$0")/../0.2.0/3a04788/backup.zkb" data; do
    ends 0 zabkeeper inspect "$source" --output json
    has head keys revision node cluster members
done
ends 0 zabkeeper inspect today.zkb
grep -q '^revision [0-9]*, 5 keys$' out || fail "the summary of a backup: $(cat out)"
ends 0 zabkeeper inspect today.zkb --values --output json
has 'key":"/app/text"' 'value":"hello"' version created modified
ends 2 zabkeeper inspect keys.json

# A restore needs an empty directory.
ends 2 zabkeeper restore today.zkb --config first.json
ends 2 zabkeeper restore keys.json --config first.json --data-dir nothing
ends 0 zabkeeper restore today.zkb --config first.json --data-dir restored
start --config first.json --data-dir restored
prints "$(cat expected)" zabkeeper list --recursive --values
stop

# Recovery from the directories of stopped nodes.
ends 0 zabkeeper recover --data-dir data --output json
has nodes 'node":"n1"' 'dir":"data"' revision time_ms 'missing":\[\]' committed 'majority":true' 'may_lack_writes":false'
config recovered >second.json
ends 3 zabkeeper recover --data-dir data --config second.json --yes
ends 2 zabkeeper recover --data-dir data --config second.json --new-addresses
ends 0 zabkeeper recover --data-dir data --config second.json --new-addresses --yes
start --config second.json
prints "$(cat expected)" zabkeeper list --recursive --values
stop

exit "$failed"
