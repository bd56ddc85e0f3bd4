# shellcheck shell=sh
# What the scripts share.
#
# A script is run with `zabkeeper` and `gometa` in its PATH, in an empty directory, and with ZABKEEPER_ENDPOINTS
# set to an ensemble of one node that nobody else uses. On the address HOST the ports 4321 to 4323 are free.
# It ends with 0 if all its checks pass.
set -u
unset ZABKEEPER_TIMEOUT
failed=0

# shellcheck disable=SC2034 # Each script ends with `exit $failed`.
fail() {
    echo "$*" >&2
    failed=1
}

# eventually COMMAND...: repeats the command until it works, for up to a minute.
eventually() {
    deadline=$(($(date +%s) + 60))
    until "$@" >out 2>err </dev/null; do
        [ "$(date +%s)" -lt "$deadline" ] || { fail "never worked: $* ($(cat err))"; return; }
        sleep 0.05
    done
}

# ends CODE COMMAND...: runs the command, whose output is in the files `out` and `err`, and checks its exit code.
ends() {
    wanted=$1
    shift
    "$@" >out 2>err </dev/null
    code=$?
    [ "$code" = "$wanted" ] || fail "exit code $code, not $wanted: $* ($(cat err))"
}

# prints TEXT COMMAND...: the command works and prints exactly this.
prints() {
    text=$1
    shift
    ends 0 "$@"
    [ "$(cat out)" = "$text" ] || fail "printed '$(cat out)', not '$text': $*"
}

# has FIELD...: the JSON object in `out` has these fields, such as `key` or `version":3`.
has() {
    for field in "$@"; do
        case $field in
        *:*) pattern="\"${field}[,}]" ;;
        *) pattern="\"$field\":" ;;
        esac
        grep -q "$pattern" out || fail "no $field in $(cat out)"
    done
}

# number FIELD: the number that the JSON object in `out` has there.
number() {
    sed -n "s/.*\"$1\":\([0-9]*\).*/\1/p" out
}
