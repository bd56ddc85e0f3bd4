# shellcheck shell=sh
# The probes of a node.
# shellcheck source=lib.sh
. "$(dirname "$0")/lib.sh"
server=$(sed -n 's/^clientPortAddress=//p' "$ZOO_CFG"):$(sed -n 's/^clientPort=//p' "$ZOO_CFG")

ends 0 zabkeeper zookeeper probe "$server"
ends 1 zabkeeper zookeeper probe "$server/missing"
ends 0 zabkeeper top --only-named --seconds 1 --admin "$ADMIN"
fetch "http://$ADMIN_SERVER/commands/isro" | tr -d ' \n' >out
has 'read_only":false'

exit "$failed"
