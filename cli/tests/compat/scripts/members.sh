# shellcheck shell=sh
# Commands that change the members.
# shellcheck source=lib.sh
. "$(dirname "$0")/lib.sh"

ends 0 zabkeeper member list --output json
has version 'feature_level":3' 'leader":"n1"' members 'node":"n1"' 'role":"voter"' 'target_role":null' \
    election message "request\":\"$ZABKEEPER_ENDPOINTS\"" incarnation

zabkeeper server --join "$ZABKEEPER_ENDPOINTS" --address "$HOST:4323" --data-dir joined >ready 2>log &
new=$!
trap 'kill "$new" 2>/dev/null' EXIT
ends 0 zabkeeper member add "$HOST:4323" --learner --dry-run --output json
has now 'then' majority may_fail
ends 0 zabkeeper member add "$HOST:4323" --learner --change-id 7 --output json
has 'change":7' state
ends 0 zabkeeper member change-status 7 --output json
has 'change":7' state
ends 1 zabkeeper member change-status 8
ends 0 zabkeeper member promote n2
ends 0 zabkeeper leader move n2
ends 0 zabkeeper leader move n1
ends 1 zabkeeper member remove n3
ends 2 zabkeeper member remove three
ends 0 zabkeeper upgrade --output json
has 'feature_level":3'
ends 0 zabkeeper member remove n2
wait "$new"
code=$?
[ "$code" = 8 ] || fail "a removed node ends with $code, not 8: $(cat log)"
grep -q "^ready node=n2 " ready || fail "the ready line: $(cat ready)"
exit "$failed"
