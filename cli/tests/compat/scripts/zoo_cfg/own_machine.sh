# shellcheck shell=sh
# Jobs that find their node and its token through zoo.cfg.
# shellcheck source=lib.sh
. "$(dirname "$0")/lib.sh"
unset ZABKEEPER_ENDPOINTS
export ZABKEEPER_CONFIG="$ZOO_CFG"

prints '' zabkeeper set started yes
eventually zabkeeper get started --at 1ms
prints '' zabkeeper set app/limit 4
prints 4 zabkeeper lock jobs/report -- zabkeeper get app/limit
prints '' zabkeeper session list
ends 0 zabkeeper status --output json
has 'leader":"n1"' 'server":"server.1"'

ends 0 zabkeeper backup today.zkb
prints 4 zabkeeper get app/limit --from today.zkb
ends 0 zabkeeper du app --output json
has 'key":"/app"' 'keys":2'
ends 0 zabkeeper top --seconds 1

ends 0 zabkeeper delete app --recursive --output json
eventually zabkeeper get started --at "$(number revision)"
ends 0 zabkeeper history app/limit --since 1h --output json
has 'key":"/app/limit"' 'change":"delete"'
ends 0 zabkeeper undelete app --output json
has 'key":"/app/limit"' 'action":"create"' 'preview":true'
ends 0 zabkeeper undelete app --yes
prints 4 zabkeeper get app/limit

exit "$failed"
