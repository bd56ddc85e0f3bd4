# shellcheck shell=sh
# Locks, elections and registrations with the client commands.
# shellcheck source=lib.sh
. "$(dirname "$0")/lib.sh"

# The job runs while the key exists, and its exit code is passed on.
for command in lock elect; do
    prints me zabkeeper $command jobs/report --value me --session 30s -- zabkeeper get jobs/report
    ends 1 zabkeeper get jobs/report
    ends 7 zabkeeper $command jobs/report -- sh -c 'exit 7'
    ends 143 zabkeeper $command jobs/report -- sh -c 'kill $$'
    ends 1 zabkeeper $command jobs/report -- zabkeeper $command jobs/report --wait 0 -- touch ran
    [ ! -e ran ] || fail "$command ran a job without the key"
    ends 2 zabkeeper $command jobs/report -- ./nowhere
    ends 2 zabkeeper $command jobs/report
    ends 3 zabkeeper $command jobs/report --wait 100ms --timeout 100ms --endpoints "$HOST:4321" -- true
done
prints /jobs/report zabkeeper lock jobs/report -- sh -c 'echo "$ZABKEEPER_KEY"'
prints 'without dashes' zabkeeper lock jobs/report echo without dashes

# Fencing tokens grow, and a transaction can check them.
ends 0 zabkeeper lock jobs/report -- sh -c 'echo "$ZABKEEPER_TOKEN"'
first=$(cat out)
ends 0 zabkeeper elect jobs/report -- sh -c 'echo "$ZABKEEPER_TOKEN"'
[ "$(cat out)" -gt "$first" ] || fail "the token $(cat out) is not above $first"
ends 0 zabkeeper lock jobs/report -- sh -c \
    'printf "if jobs/report revision %s\nthen set jobs/result done\n" "$ZABKEEPER_TOKEN" >txn && zabkeeper txn txn'
prints 'done' zabkeeper get jobs/result

# 1: the key is permanent. 4: the key was lost, and the job was stopped.
ends 1 zabkeeper lock jobs/result -- true
ends 4 zabkeeper lock jobs/report -- sh -c 'zabkeeper delete jobs/report; exec sleep 50'

# A registration lasts as long as its program.
prints 10.0.0.5:80 timeout 30 zabkeeper register services/web/1 10.0.0.5:80 -- \
    sh -c 'until zabkeeper get "$ZABKEEPER_KEY"; do sleep 0.1; done'
ends 1 zabkeeper get services/web/1

# Times to live, and durations with several units.
prints '' zabkeeper set cache 1 --ttl 1h30m
ends 0 zabkeeper set cache 2 --ttl 1h30m --output json
has 'owner":{"time_to_live_ms":5400000}'
ends 0 zabkeeper cas lease me --absent --ttl 7d --output json
has 'owner":{"time_to_live_ms":604800000}'

# A watch continues from a position.
ends 0 zabkeeper set watched 1 --output json
from=$(($(number revision) - 1))
ends 0 zabkeeper watch watched --from $from --count 1 --output json
position=$(sed -n 's/.*"position":"\([^"]*\)".*/\1/p' out | tail -n 1)
prints '' zabkeeper set watched 2
ends 0 zabkeeper watch watched --from "$position" --count 1 --output json
has 'event":"set"' 'value":"2"' position

ends 0 zabkeeper status --output json
has cluster age_ms
for shell in bash zsh fish; do
    ends 0 zabkeeper completions $shell
    grep -q zabkeeper out || fail "no completions for $shell"
done
ends 0 zabkeeper man-pages man
[ -s man/zabkeeper-get.1 ] || fail "no man page"

exit "$failed"
