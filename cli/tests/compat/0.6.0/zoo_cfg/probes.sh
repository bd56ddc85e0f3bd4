# shellcheck shell=sh
# The checks of a node that 0.6.0 has added. NEVER CHANGE THIS FILE.
# shellcheck source=../../0.4.0/zoo_cfg/lib.sh
. "$(dirname "$0")/../../0.4.0/zoo_cfg/lib.sh"
server=$(sed -n 's/^clientPortAddress=//p' "$ZOO_CFG"):$(sed -n 's/^clientPort=//p' "$ZOO_CFG")

ends 0 zabkeeper zookeeper probe "$server"
ends 1 zabkeeper zookeeper probe "$server/missing"
ends 0 zabkeeper top --only-named --seconds 1 --admin "$ADMIN"
fetch "http://$ADMIN_SERVER/commands/isro" | tr -d ' \n' >out
has 'read_only":false'

exit "$failed"
