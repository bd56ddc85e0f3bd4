# shellcheck shell=sh
# What the scripts of 0.4.0 share. NEVER CHANGE THIS FILE.
# shellcheck source=../0.3.0/lib.sh
. "$(dirname "$0")/../0.3.0/lib.sh"
unset SERVER_JVMFLAGS JVMFLAGS

# eventually COMMAND...: repeats the command until it works, for up to a minute.
eventually() {
    deadline=$(($(date +%s) + 60))
    until "$@" >out 2>err </dev/null; do
        [ "$(date +%s)" -lt "$deadline" ] || { fail "never worked: $* ($(cat err))"; return; }
        sleep 0.05
    done
}

# stop: stops the nodes and other programs that the script has started.
stop() {
    # shellcheck disable=SC2086 # It is a list.
    kill $nodes
    wait
    nodes=
    rm -f ./*.ready
}
