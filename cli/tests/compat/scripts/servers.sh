# shellcheck shell=sh
# Members that follow the lines server.N.
# shellcheck source=nodes_lib.sh
. "$(dirname "$0")/nodes_lib.sh"
unset ZABKEEPER_ENDPOINTS

# list COUNT: gives all three servers a zoo.cfg with this number of lines.
list() {
    for id in 1 2 3; do
        printf '%s\n' "dataDir=$PWD/data-$id" "clientPortAddress=$HOST" "clientPort=43$((id + 1))5" \
            admin.enableServer=false "zabkeeper.settings=settings-$id.json" zabkeeper.requestPort=4323 \
            zabkeeper.reloadServers=true >staged
        for line in $(seq "$1"); do
            echo "server.$line=$HOST:43$((line + 1))2:43$((line + 1))1" >>staged
        done
        mv staged "zoo-$id.cfg"
    done
}

# has_voters COUNT
# shellcheck disable=SC2317,SC2329 # `eventually` calls it.
has_voters() {
    zabkeeper member list >members && [ "$(grep -c ' voter ' members)" = "$1" ] && [ "$(wc -l <members)" = $(($1 + 1)) ]
}

for id in 1 2 3; do
    mkdir "data-$id"
    echo "$id" >"data-$id/myid"
    printf '{"AdminAddr": "%s", "AnonymousAccess": true, "Storage": "sled", "Limits": {"FreeBytes": 0}}\n' \
        "$HOST:43$((id + 1))4" >"settings-$id.json"
done
list 1
start zoo-1.cfg
export ZABKEEPER_CONFIG=zoo-1.cfg
prints '' zabkeeper set app/limit 4

list 3
for id in 2 3; do
    zabkeeper server --config "zoo-$id.cfg" >"ready-$id" 2>"log-$id" &
    nodes="$nodes $!"
done
third=$!
eventually has_voters 3
head -1 members | grep -q ' server$' || fail "the head of the table: $(cat members)"
grep -q " $HOST:4343 .*server.3\$" members || fail "the line of a member: $(cat members)"
ends 0 zabkeeper member list --output json
has 'server":"server.1"' 'server":"server.2"' 'server":"server.3"'
eventually zabkeeper leader move server.2
eventually zabkeeper leader move server.1
eventually zabkeeper status --output json
has 'leader":"n1"' 'server":"server.3"' application
prints 4 zabkeeper get app/limit --config zoo-3.cfg

ends 0 fetch "http://$HOST:4324/v1/top?seconds=1&nodes=all" data-1/zabkeeper/undelete-token
has 'node":"n1"' 'node":"n2"' 'node":"n3"' clients
ends 0 fetch "http://$HOST:4324/metrics"
for metric in zabkeeper_server_lines_pending zabkeeper_server_lines_warnings; do
    grep -qx "# TYPE $metric gauge" out || fail "no metric $metric"
done

list 2
wait "$third"
code=$?
[ "$code" = 8 ] || fail "a server without a line ends with $code, not 8: $(cat log-3)"
eventually has_voters 2

exit "$failed"
