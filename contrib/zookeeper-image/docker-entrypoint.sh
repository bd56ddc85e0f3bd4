#!/usr/bin/env bash
# The entry point of the image that stands in for Docker's `zookeeper` image. It writes zoo.cfg and myid from the ZOO_
# variables if these files are missing, and runs its arguments. See docs/containers.md.
set -euo pipefail
# Lists are split at spaces, and may contain `*` or an IPv6 address in brackets.
set -o noglob
: "${ZOO_CONF_DIR:?}" "${ZOO_DATA_DIR:?}" "${ZOO_DATA_LOG_DIR:?}" "${ZOO_LOG_DIR:?}"
config=$ZOO_CONF_DIR/zoo.cfg
user_id=1000

# Bitnami's and Confluent's images keep their data elsewhere, and have other names for the ensemble and its logins.
# With their manifests, this image would start servers that are empty, separate or open. But manifests for the official
# image may carry such variables too, so those that ask only for what this image does anyway are harmless.
refuse_other_images() {
    local name dir found=()
    for name in ALLOW_ANONYMOUS_LOGIN ZOO_{SERVER_ID,PORT_NUMBER,ENABLE_AUTH,ENABLE_QUORUM_AUTH} \
        ZOO_SERVER_{USERS,PASSWORDS} ZOO_TLS_{CLIENT,QUORUM}_ENABLE \
        ZOOKEEPER_{SERVER_ID,SERVERS,CLIENT_PORT,SECURE_CLIENT_PORT,SSL_QUORUM} "${!ZOOKEEPER_AUTH_PROVIDER@}"; do
        case $name=${!name:-} in
        # Kubernetes sets ZOOKEEPER_CLIENT_PORT=tcp://... if there is a service named zookeeper-client.
        "$name=" | "$name"=tcp://*) ;;
        ALLOW_ANONYMOUS_LOGIN=yes | ALLOW_ANONYMOUS_LOGIN=true) ;;
        ZOO_PORT_NUMBER=2181 | ZOOKEEPER_CLIENT_PORT=2181) ;;
        *_SERVER_ID="${ZOO_MY_ID:-1}") ;;
        *_AUTH=no | *_AUTH=false | *_ENABLE=no | *_ENABLE=false | *_QUORUM=false) ;;
        *) found+=("$name") ;;
        esac
    done
    if [ ${#found[@]} -gt 0 ]; then
        echo "variables of Bitnami's or Confluent's image are not supported: ${found[*]}. Remove them, and either" \
            "mount the server's configuration at $config, or use ZOO_MY_ID, ZOO_SERVERS, ZOO_DATA_DIR and ZOO_CFG_EXTRA" >&2
        exit 2
    fi
    [ ! -e "$config" ] || return 0
    # A server that already has data does not start empty, whatever else is mounted.
    for dir in "$ZOO_DATA_DIR"/{zabkeeper,version-2}; do
        [ -z "$(ls -A "$dir" 2>/dev/null)" ] || return 0
    done
    for dir in /bitnami{,/zookeeper{,/data}} /var/lib/zookeeper{,/data}; do
        if grep -qF " $dir " /proc/self/mountinfo || [ -d "$dir/version-2" ] || [ -d "$dir/data/version-2" ]; then
            [[ $ZOO_DATA_DIR/ != "$dir"/* ]] || continue
            echo "$dir is the volume of Bitnami's or Confluent's image, but the data would be in $ZOO_DATA_DIR;" \
                "set ZOO_DATA_DIR and ZOO_DATA_LOG_DIR to ZooKeeper's directories in that volume" >&2
            exit 2
        fi
    done
}

print_config() {
    cat <<END
dataDir=$ZOO_DATA_DIR
dataLogDir=$ZOO_DATA_LOG_DIR
tickTime=${ZOO_TICK_TIME:-2000}
maxClientCnxns=${ZOO_MAX_CLIENT_CNXNS:-60}
${ZOO_ADMINSERVER_ENABLED:+admin.enableServer=$ZOO_ADMINSERVER_ENABLED}
# ZooKeeper uses the next five lines, if it runs from this file after a revert.
initLimit=${ZOO_INIT_LIMIT:-5}
syncLimit=${ZOO_SYNC_LIMIT:-2}
standaloneEnabled=${ZOO_STANDALONE_ENABLED:-true}
autopurge.snapRetainCount=${ZOO_AUTOPURGE_SNAPRETAINCOUNT:-3}
autopurge.purgeInterval=${ZOO_AUTOPURGE_PURGEINTERVAL:-0}
${ZOO_4LW_COMMANDS_WHITELIST:+4lw.commands.whitelist=$ZOO_4LW_COMMANDS_WHITELIST}
END
    # shellcheck disable=SC2086
    printf '%s\n' ${ZOO_SERVERS:-"server.1=localhost:2888:3888;2181"} ${ZOO_CFG_EXTRA:-}
}

# write_if_missing FILE COMMAND...: never leaves half a file, which the next start would use.
write_if_missing() {
    [ ! -e "$1" ] || return 0
    "${@:2}" >"$1.tmp"
    mv "$1.tmp" "$1"
}

refuse_other_images
if [ "${1:-}" = zkServer.sh ] && [ "$EUID" = 0 ]; then
    mkdir -p "$ZOO_CONF_DIR" "$ZOO_DATA_DIR" "$ZOO_DATA_LOG_DIR" "$ZOO_LOG_DIR"
    find -H "$ZOO_DATA_DIR" "$ZOO_DATA_LOG_DIR" "$ZOO_LOG_DIR" ! -uid $user_id -exec chown --no-dereference $user_id {} +
    [ -e "$config" ] || chown $user_id "$ZOO_CONF_DIR"
    exec setpriv --reuid $user_id --regid $user_id --clear-groups "$0" "$@"
fi
write_if_missing "$config" print_config
write_if_missing "$ZOO_DATA_DIR/myid" echo "${ZOO_MY_ID:-1}"
exec "$@"
