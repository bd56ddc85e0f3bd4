# shellcheck shell=sh
# Jobs that know only the ports of their node, and its token for plain HTTP.
# shellcheck source=lib.sh
. "$(dirname "$0")/lib.sh"

prints '' zabkeeper set app/limit 4
prints '' zabkeeper session list
ends 0 zabkeeper backup today.zkb --admin "$ADMIN"
prints 4 zabkeeper get app/limit --from today.zkb
ends 0 fetch "http://$ADMIN/v1/backup" "$NODE_TOKEN"
mv out fetched.zkb
prints 4 zabkeeper get app/limit --from fetched.zkb
ends 0 zabkeeper du --admin "$ADMIN" --output json
has 'key":"/app"' 'keys":2'
ends 0 zabkeeper top --seconds 1 --admin "$ADMIN"
ends 0 fetch "http://$ADMIN/v1/top?seconds=1" "$NODE_TOKEN"
has 'node":"n1"' clients
prints '' zabkeeper delete app/limit
ends 0 zabkeeper undelete app --from today.zkb --admin "$ADMIN" --output json
has 'key":"/app/limit"' 'action":"create"' 'preview":true'

exit "$failed"
