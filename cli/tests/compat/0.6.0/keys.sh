# shellcheck shell=sh
# The options for keys that 0.6.0 has added. NEVER CHANGE THIS FILE.
# shellcheck source=../0.5.0/lib.sh
. "$(dirname "$0")/../0.5.0/lib.sh"

prints '' zabkeeper set app/limit 4
prints world:anyone:cdrwa zabkeeper get app/limit --acl
ends 0 zabkeeper get app/limit --acl --output json
has 'key":"/app/limit"' revision acl 'scheme":"world"' 'id":"anyone"' 'permissions":"cdrwa"'
ends 1 zabkeeper get missing --acl

exit "$failed"
