# shellcheck shell=sh
# The options of the commands for keys.
# shellcheck source=nodes_lib.sh
. "$(dirname "$0")/nodes_lib.sh"

prints '' zabkeeper set app/limit 4
prints world:anyone:cdrwa zabkeeper get app/limit --acl
ends 0 zabkeeper get app/limit --acl --output json
has 'key":"/app/limit"' revision acl 'scheme":"world"' 'id":"anyone"' 'permissions":"cdrwa"'
ends 1 zabkeeper get missing --acl

exit "$failed"
