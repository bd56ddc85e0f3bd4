# Shared by the scenarios, which the harness starts as `NAME.sh ENDPOINTS` in an empty directory.
#
# A scenario prepares its files, calls begin, and then uses start, crash, check, expect, stop_leader and
# move_ensemble. A failure before begin exits with 2, and a failure after it with 1.
set -euo pipefail

apps=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
endpoints=$1
root=/$(basename "$0" .sh) # the application's znodes are below this one
port=$FIRST_PORT           # the application may listen on this port and the next 18
step_timeout=${STEP_TIMEOUT_SECONDS:-180}
run=$PWD
small_jvm="-XX:+UseSerialGC -XX:TieredStopAtLevel=1 -XX:-UsePerfData -Djava.net.preferIPv4Stack=true"
title= failure_status=2 checks=0 stopped_node= stop_millis=
declare -A pids=() may_exit=()

fail() { echo "$*" >&2; exit 1; }
zk() { python3 "$apps/inspect_servers.py" "$endpoints" "$@"; }
http() { curl --silent --show-error --noproxy '*' --max-time "$step_timeout" "$@"; }
version() { basename "$1" | cut -d- -f2; } # DIRECTORY: of a package in the cache

begin() { # TITLE
    title=$1 failure_status=1 SECONDS=0
}

start() { # NAME COMMAND...: in a process group of its own, with its output in NAME.log
    setsid "${@:2}" >>"$run/$1.log" 2>&1 </dev/null &
    pids[$1]=$!
    disown
}

crash() { # NAME: it cannot close its session, so the session must expire
    kill -KILL -- "-${pids[$1]}" 2>/dev/null || true
    while kill -0 "${pids[$1]}" 2>/dev/null; do sleep 0.1; done
    unset "pids[$1]"
}

require_processes() {
    local name
    for name in "${!pids[@]}"; do
        [ -n "${may_exit[$name]:-}" ] || kill -0 "${pids[$name]}" 2>/dev/null || fail "process $name has exited"
    done
}

within() { # SECONDS DESCRIPTION EXPECTED COMMAND...: repeats the command until it succeeds and prints EXPECTED
    local deadline=$((SECONDS + $1)) description=$2 expected=$3 actual
    until actual=$("${@:4}" 2>"$run/stderr") && [ "$actual" = "$expected" ]; do
        if [ "$SECONDS" -ge "$deadline" ]; then
            fail "FAIL $description: expected '$expected', got '${actual:0:600}' $(tail -c 600 "$run/stderr")"
        fi
        (require_processes) || fail "FAIL $description"
        sleep 1
    done
    checks=$((checks + 1))
    printf 'ok %3d s  %s\n' "$SECONDS" "$description"
}

check() { within 0 "$@"; }                        # DESCRIPTION EXPECTED COMMAND...: at the first attempt
expect() { within "$step_timeout" "$@"; }         # DESCRIPTION EXPECTED COMMAND...: eventually
reported() { sed -n "s/^$2: //p" "$run/$1.log"; } # NAME KEY: the value in the process's line "KEY: value"

stop_leader() { # only with SERVER_CTL; the node stays down
    [ -n "${SERVER_CTL:-}" ] || return 0
    stopped_node=$(zk leader)
    local command=${SERVER_CTL//'{verb}'/stop}
    sh -c "${command//'{i}'/$stopped_node}"
    printf '   %3d s  node %d, the leader, is stopped\n' "$SECONDS" "$stopped_node"
}

moves() { [ -n "${MOVE_CTL:-}" ]; }

move_ensemble() { # SESSION_TIMEOUT_SECONDS: Zabkeeper replaces ZooKeeper, or the reverse
    local began
    began=$(date +%s%3N)
    sh -c "$MOVE_CTL"
    stop_millis=$(($(date +%s%3N) - began))
    printf '   %3d s  three new servers serve, %d ms after the stop of the old ones\n' "$SECONDS" "$stop_millis"
    # Until a session could have expired, its nodes do not prove that the application has resumed it.
    sleep $(($1 + 3))
}

cleanup() { :; } # a scenario redefines this if its application leaves its process group

finish() {
    local status=$? name log
    set +e
    for name in "${!pids[@]}"; do crash "$name"; done
    cleanup
    if [ "$status" -eq 0 ]; then
        echo "$title: $checks checks${stopped_node:+, leader stopped}${stop_millis:+, moved in $stop_millis ms}"
        exit 0
    fi
    for log in "$run"/*.log; do
        [ ! -s "$log" ] || { echo "--- ${log##*/}"; tail -n 12 "$log" | cut -c1-240; }
    done
    echo "${title:-preparation}: failed after $checks checks"
    exit "$failure_status"
}

trap finish EXIT
trap 'failure_status=2; exit 2' INT TERM HUP
