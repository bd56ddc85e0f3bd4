# shellcheck shell=sh
# A wildcard in RequestAddr, and gometa's flag -watch-stdin.
# shellcheck source=nodes_lib.sh
. "$(dirname "$0")/nodes_lib.sh"

# A wildcard needs a port that is free on all addresses.
port=$(python3 -c 'import socket; print(socket.create_server(("", 0)).getsockname()[1])')
for wildcard in '' 0.0.0.0; do
    config 432 '"Storage": "tables"' | sed "s/$HOST:4323/$wildcard:$port/" >node.json
    start node.json
    prints '' zabkeeper set greeting hello --endpoints "127.0.0.1:$port"
    ends 0 zabkeeper member list --endpoints "127.0.0.1:$port"
    grep -qF "$HOST:$port" out || fail "the node does not publish the host of MessageAddr: $(cat out)"
    stop
done
ends 0 gometa -config=node.json -watch-stdin

exit "$failed"
