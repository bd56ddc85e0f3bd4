# shellcheck shell=sh
# The tools for incidents.
# shellcheck source=nodes_lib.sh
. "$(dirname "$0")/nodes_lib.sh"

config 432 '"History": {"Hours": 24, "Bytes": 1073741824, "Dir": "past"}, "AnonymousAccess": true,
  "RequestHosts": ["127.0.0.0/8"]' >node.json
start node.json
export ZABKEEPER_ENDPOINTS="$HOST:4323"
prints '' zabkeeper set started yes
eventually zabkeeper get started --at 1ms --config node.json

ends 0 zabkeeper set app/limit 4 --output json
first=$(number revision)
ends 0 zabkeeper set app/limit 8 --output json
second=$(number revision)
ends 0 zabkeeper delete app --recursive --output json
last=$(number revision)
eventually zabkeeper get started --at "$last" --config node.json

ends 0 zabkeeper history app/limit --since "$first" --until "$last" --values --config node.json --output json
has revision time_ms 'key":"/app/limit"' 'change":"set"' 'change":"delete"' by session address user cause logins old new \
    'value":"8"'
ends 0 zabkeeper history app --since 1h --from past
grep -q ' delete  */app/limit ' out || fail "no deletion in $(cat out)"
prints 4 zabkeeper get app/limit --at "$first" --config node.json
prints 8 zabkeeper get app/limit --at "$(printf '0x%x' "$second")" --from past
ends 1 zabkeeper get app/limit --at "$last" --config node.json
ends 1 zabkeeper get app/limit --at 2000-01-01T00:00:00Z --config node.json
ends 0 zabkeeper export app --at "$second" --config node.json
has 'key":"/app/limit"' 'value":"8"'
ends 0 zabkeeper backup before.zkb --at "$first" --from past
prints 4 zabkeeper get app/limit --from before.zkb

ends 0 zabkeeper undelete app --at "$second" --config node.json --output json
has 'key":"/app/limit"' 'action":"create"' 'reason":null' 'preview":true' "revision\":$second" time_ms \
    'other_ensemble":false' 'created":2' overwritten kept counters skipped conflicts too_large
ends 1 zabkeeper get app/limit
ends 0 zabkeeper undelete app --at "$second" --yes --config node.json
prints 8 zabkeeper get app/limit
ends 0 zabkeeper undelete app --from before.zkb --config node.json --output json
has 'action":"keep"' 'kept":1'
ends 0 zabkeeper undelete app --from before.zkb --overwrite --yes --config node.json --output json
has 'action":"overwrite"' 'overwritten":1' 'preview":false'
prints 4 zabkeeper get app/limit

ends 0 zabkeeper du app --depth 1 --limit 5 --admin "$HOST:4324" --output json
has 'key":"/app"' 'key":"/app/limit"' bytes 'keys":2' 'ephemeral":0'
ends 0 zabkeeper du --from before.zkb --output json
has 'key":"/app"'

zabkeeper register jobs/report me --session 60s -- sleep 600 >holder 2>&1 &
holder=$!
eventually zabkeeper get jobs/report
ends 0 zabkeeper session list --key jobs --output json
has session 'key":"/jobs/report"' created created_at_ms client address 'node":"n1"' user logins
session=$(number session)
ends 0 zabkeeper session show "$(printf '0x%x' "$session")" --output json
has client owned
ends 0 zabkeeper top --seconds 1 --session "$session" --config node.json --output json
has 'node":"n1"' client 'protocol":"native"' "session\":$session" user 'connections":1' watches reads_per_second \
    writes_per_second bytes_in_per_second bytes_out_per_second busiest_prefix
ends 0 zabkeeper top --seconds 1 --by address --limit 5 --admin "$HOST:4324" --output json
has address connections
kill $holder
wait $holder
while [ ! -e enough ] && zabkeeper get app/limit >/dev/null 2>&1; do :; done &
reader=$!
# shellcheck disable=SC2317,SC2329 # `eventually` calls it.
sees_reader() { zabkeeper top --seconds 1 --by prefix --depth 1 --admin "$HOST:4324" --output json | grep /app; }
eventually sees_reader
has 'prefix":"/app"' reads_per_second writes_per_second busiest_client
touch enough
wait $reader

ends 0 zabkeeper status --output json
has 'refused_reloads":\[\]' warnings
echo '{"key":"/imported","value":"v","has_acl":true}' >keys.jsonl
ends 2 zabkeeper import keys.jsonl
ends 0 zabkeeper import keys.jsonl --drop-acls
prints v zabkeeper get imported

exit "$failed"
