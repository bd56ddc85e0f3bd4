# shellcheck shell=sh
# ZooKeeper's monitoring.
# shellcheck source=lib.sh
. "$(dirname "$0")/lib.sh"

ends 0 fetch "http://$METRICS/metrics"
grep -q '^znode_count [1-9]' out || fail "no znode_count in $(cat out)"
for command in ruok monitor; do
    ends 0 fetch "http://$ADMIN_SERVER/commands/$command"
    tr -d ' \n' <out >compact && mv compact out
    has "command\":\"$command\"" 'error":null'
done
has znode_count server_state

exit "$failed"
