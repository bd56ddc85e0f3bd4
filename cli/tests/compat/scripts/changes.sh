# shellcheck shell=sh
# More commands that change the members.
# On the address HOST, the ports 4321 to 4353 are free.
# shellcheck source=lib.sh
. "$(dirname "$0")/lib.sh"

nodes=
trap 'kill $nodes 2>/dev/null; wait' EXIT
# join PORT ARGUMENT...: starts a node whose client port is PORT.
join() {
    port=$1
    shift
    zabkeeper server --join "$ZABKEEPER_ENDPOINTS" --address "$HOST:$port" --data-dir "data-$port" "$@" \
        >"ready-$port" 2>"log-$port" &
    nodes="$nodes $!"
}
# await TEXT FILE: waits until the file contains the text.
await() {
    for _ in $(seq 300); do
        grep -q "$1" "$2" 2>/dev/null && return
        sleep 0.1
    done
    fail "no '$1' in $2"
}

# From one node to three with one command.
join 4323
join 4333
third=$!
ends 0 zabkeeper member add "$HOST:4323" "$HOST:4333" --change-id 1
grep -q '^change 1: complete$' out || fail "the result of a change: $(cat out)"
ends 0 zabkeeper member change-status 1 --output json
has 'change":1' 'state":"done"' members
ends 1 zabkeeper member cancel-change 1
ends 0 zabkeeper member list
head -1 out | grep -q '^node  *role  *state ' || fail "the head of the table: $(cat out)"
grep -q "^n3  *voter .* $HOST:4333" out || fail "the line of a member: $(cat out)"

# A learner joins without a command.
join 4343 --learner
await "^ready node=n4 election=$HOST:4341 message=$HOST:4342 request=$HOST:4343" ready-4343
ends 0 zabkeeper member promote n4 --output json
has 'state":"done"'
ends 0 zabkeeper member demote n4 --output json
has 'role":"learner"'
ends 0 zabkeeper member set-address n4 --election "$HOST:4341" --message "$HOST:4342" --request "$HOST:4344" --dry-run
ends 2 zabkeeper member set-address n4 --election "$HOST"

join 4353
ends 0 zabkeeper member replace n3 "$HOST:4353" --dry-run --output json
has now 'then' members 'majority":2' 'may_fail":1'
ends 0 zabkeeper member replace n3 "$HOST:4353" --output json
has 'state":"done"' 'node":"n5"'
wait "$third"
code=$?
[ "$code" = 8 ] || fail "a replaced node ends with $code, not 8: $(cat log-4333)"

ends 0 zabkeeper leader move n2 --output json
has 'leader":"n2"'
ends 0 zabkeeper leader move
ends 0 zabkeeper upgrade --raise --allow-absent --output json
has feature_level newest

exit "$failed"
