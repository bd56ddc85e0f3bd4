# shellcheck shell=sh
# What the scripts of 0.3.0 share. NEVER CHANGE THIS FILE.
# On the address HOST, the ports 4321 to 4336 are free.
recorded=$(dirname "$0")
# shellcheck source=../0.1.0/lib.sh
. "$recorded/../0.1.0/lib.sh"
export ZABKEEPER_TIMEOUT=60s
unset ZABKEEPER_TLS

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
