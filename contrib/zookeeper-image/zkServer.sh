#!/usr/bin/env bash
# Stands in for ZooKeeper's script of the same name. See docs/containers.md.
usage() {
    echo "usage: zkServer.sh [--config DIRECTORY] start-foreground|status|version|check|revert [ZOO_CFG] [OPTION...]" >&2
    exit 2
}

ZOOCFGDIR=${ZOOCFGDIR:-${ZOO_CONF_DIR:-/conf}}
if [ "${1:-}" = --config ]; then
    ZOOCFGDIR=$2
    shift 2 || usage
fi
# These files are written for a shell without `set -eu`.
for file in "$ZOOCFGDIR"/{zookeeper-env.sh,java.env}; do
    [ -e "$file" ] || continue
    # Without its flags, the node could be open to everybody.
    "$BASH" -n "$file" || exit 2
    # shellcheck source=/dev/null
    . "$file"
done
set -euo pipefail
# The scripts have run, so these variables have all flags, unless Java would read more from a file.
case " ${JAVA_TOOL_OPTIONS:-} ${JDK_JAVA_OPTIONS:-} ${_JAVA_OPTIONS:-}" in
*[[:space:]\"\']@* | *-XX:VMOptionsFile=* | *-XX:Flags=*) ;;
*) SERVER_JVMFLAGS=${SERVER_JVMFLAGS:-} ;;
esac
export SERVER_JVMFLAGS JVMFLAGS=${JVMFLAGS:-} ZOO_DATADIR_AUTOCREATE_DISABLE
# Kerberos needs a replay cache, but the root file system may be read-only.
[ -w /var/tmp ] || export KRB5RCACHEDIR=${KRB5RCACHEDIR:-$ZOO_DATA_DIR}

action=${1:-}
shift || usage
config=${ZOOCFG:-zoo.cfg}
if [[ $# -gt 0 && $1 != -* ]]; then
    config=$1
    shift
fi
[[ $config == */* ]] || config=$ZOOCFGDIR/$config

# setting KEY [FILE]
setting() {
    sed -nE "s/\s+$//; s/^\s*$1(\s*[=:]|\s)\s*//p" "${2:-$config}" | tail -n 1
}

print_status() {
    local host port server reply
    host=$(setting clientPortAddress)
    port=$(setting clientPort)
    if [ -z "$port" ]; then
        server=$(setting "server\.$(tr -dc 0-9 <"$(setting dataDir)/myid")" "$(setting dynamicConfigFile)")
        if [[ ! $server =~ \;((.*):)?([0-9]+)$ ]]; then
            echo "$config has no client port without TLS; probe /readyz on the admin port instead"
            exit 1
        fi
        host=${BASH_REMATCH[2]:-$host} port=${BASH_REMATCH[3]}
    fi
    host=${host//[][]/}
    echo "Client port found: $port. Client address: ${host:=localhost}. Client SSL: false."
    reply=$({ echo srvr >&0 && timeout 10 cat; } 2>/dev/null <>"/dev/tcp/$host/$port") || true
    if ! grep '^Mode: ' <<<"$reply"; then
        echo "Error contacting service. It is probably not running."
        exit 1
    fi
}

case $action in
start-foreground) exec zabkeeper server --config "$config" "$@" ;;
check | revert) exec zabkeeper zookeeper "$action" "$config" "$@" ;;
status) print_status ;;
version) exec zabkeeper --version ;;
*) usage ;;
esac
