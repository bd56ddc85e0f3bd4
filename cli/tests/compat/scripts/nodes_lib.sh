# shellcheck shell=sh
# What the scripts share that start their own nodes.
# On the address HOST, the ports 4321 to 4346 are free.
# shellcheck disable=SC2034 # The scripts use it.
fixtures=$(dirname "$0")/..
# shellcheck source=lib.sh
. "$(dirname "$0")/lib.sh"
export ZABKEEPER_TIMEOUT=60s
unset ZABKEEPER_TLS SERVER_JVMFLAGS JVMFLAGS ZABKEEPER_CONFIG KAFKA_OPTS

nodes=
trap 'kill $nodes 2>/dev/null; wait' EXIT

# config TENS SETTINGS: prints the configuration of a single node, whose ports begin at TENS * 10 + 1.
config() {
    cat <<END
{
  "Host": {"ElectionAddr": "$HOST:${1}1", "MessageAddr": "$HOST:${1}2", "RequestAddr": "$HOST:${1}3"},
  "Peer": [], "DataDir": "data-$1", "AdminAddr": "$HOST:${1}4", "Limits": {"FreeBytes": 0}, $2
}
END
}

# start FILE: starts a node, and sets `ready` to its first line.
start() {
    mkfifo "$1.ready"
    zabkeeper server --config "$1" >"$1.ready" 2>"$1.log" &
    nodes="$nodes $!"
    read -r ready <"$1.ready" || fail "the node has not started: $ready $(cat "$1.log")"
}

# stop: stops the nodes and other programs that the script has started.
stop() {
    # shellcheck disable=SC2086 # It is a list.
    kill $nodes
    wait
    nodes=
    rm -f ./*.ready
}

# fetch URL [TOKEN_FILE]: prints the body of a successful response.
fetch() {
    python3 -c 'import sys, urllib.request as http
headers = {"Authorization": "Bearer " + open(it).read().strip() for it in sys.argv[2:]}
request = http.Request(sys.argv[1], headers=headers)
print(http.build_opener(http.ProxyHandler({})).open(request, timeout=60).read().decode())' "$@"
}
