# shellcheck shell=sh
# Commands about keys.
# shellcheck source=lib.sh
. "$(dirname "$0")/lib.sh"

# What works says nothing, and 1 means that the tree does not allow it.
prints '' zabkeeper set answer 42
prints 42 zabkeeper get answer
prints 42 zabkeeper get /answer --local
prints 42 zabkeeper get answer --max-age 2s
prints 42 zabkeeper get answer --no-newline
ends 1 zabkeeper add answer 43
ends 1 zabkeeper get nothing
ends 1 zabkeeper delete nothing
prints '' zabkeeper add app/config 'a = 1'
ends 1 zabkeeper delete app
prints '' zabkeeper put app/other 2
prints '' zabkeeper create app/third -- --text
prints '--text' zabkeeper get app/third
prints '/answer
/app' zabkeeper list
prints '/answer
/app' zabkeeper list /
prints '/app/config	a = 1
/app/other	2
/app/third	--text' zabkeeper ls app --values
prints /app/config zabkeeper list app --limit 1
prints 5 zabkeeper list --recursive --count
prints '' zabkeeper set app/number -5
prints -5 zabkeeper get app/number
prints '' zabkeeper set app/number ''
prints '' zabkeeper get app/number
prints '' zabkeeper del app/other
prints '' zabkeeper rm app --recursive
prints /answer zabkeeper list

# Values of any bytes, from files and from stdin.
printf 'a\n\377' >value
prints '' zabkeeper set bytes --file value
zabkeeper get bytes --no-newline | cmp - value || fail "the bytes are not the same"
printf hello | zabkeeper set piped - || fail "a value from stdin"
prints hello zabkeeper get piped
prints '/answer	42
/bytes	a\n\xff
/piped	hello' zabkeeper list --values

# JSON: one object a line.
ends 0 zabkeeper set answer 43 --output json
has 'key":"/answer"' 'version":1' 'children":0' 'owner":null' revision created modified created_at_ms \
    modified_at_ms children_changed children_version
revision=$(number revision)
[ "$revision" = "$(number modified)" ] || fail "the revision of a write is not that of the key"
ends 0 zabkeeper get answer -o json
has 'value":"43"' 'version":1' revision "modified\":$revision"
ends 0 zabkeeper get answer --local --output json
has age_ms
ends 0 zabkeeper get bytes --output json
has 'value_base64":"YQr/"'
ends 0 zabkeeper list --values --output json
[ "$(wc -l <out)" = 3 ] || fail "not an object a line"
ends 0 zabkeeper list --count --output json
has 'count":3'
ends 0 zabkeeper delete answer --output json
has 'version":1' 'key":"/answer"'

# Keys that do not last.
prints /jobs/job-0000000000 zabkeeper add jobs/job- v --numbered
ends 0 zabkeeper add jobs/job- v --numbered --output json
has 'key":"/jobs/job-0000000001"'
ends 0 zabkeeper add token x --ttl 10m --output json
has 'owner":{"time_to_live_ms":600000}'
ends 0 zabkeeper add workers --container x --output json
has 'owner":{"container":true}'

# Compare-and-set, and transactions.
prints '' zabkeeper cas leader me --absent
ends 1 zabkeeper cas leader you --absent
prints '' zabkeeper cas leader you --version 0
prints '' zabkeeper cas leader she --value you
ends 1 zabkeeper cas leader he --version 0 --output json
has 'value":"she"' 'version":2'
ends 0 zabkeeper cas leader he --revision "$(number modified)"
cat >take <<'EOF'
# Only if nobody else has it.
if jobs/taken absent
then add jobs/taken "by worker 3"
else get jobs/taken
EOF
ends 0 zabkeeper txn take
ends 1 zabkeeper txn take
grep -q 'by worker 3' out || fail "the transaction does not say what is there: $(cat out)"
echo '{"if": [["jobs/taken", "present"]], "then": [["delete", "jobs/taken"], ["set", "jobs/done", 1]]}' >done.json
ends 0 zabkeeper txn done.json --output json
prints 1 zabkeeper get jobs/done

# Watches.
prints '' zabkeeper set watched 1
ends 0 zabkeeper get watched --output json
from=$(($(number revision) - 1))
prints "$((from + 1)) created /watched 1" zabkeeper watch watched --from $from --count 1
ends 0 zabkeeper watch watched --only --from $from --count 1 --output json
has 'event":"created"' 'key":"/watched"' 'version":0' 'value":"1"' "revision\":$((from + 1))"
# shellcheck disable=SC2016 # The handler's shell expands these.
prints "created /watched 1" zabkeeper watch watched --from $from --count 1 \
    --exec 'echo "$ZABKEEPER_EVENT $ZABKEEPER_KEY $(cat)"'

# Sessions.
prints '' zabkeeper session list
ends 1 zabkeeper session show 7
ends 1 zabkeeper session kill 7

exit $failed
