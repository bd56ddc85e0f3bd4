# The setups, and functions for `prepare` markers. The shell of each scenario reads this file in its sandbox.

# With the default, a short stall of a busy machine would cause an election, which the pages do not show.
sync_millis=3000

# eventually COMMAND...: repeats the command until it succeeds. The runner ends the wait.
eventually() {
    until "$@" >/dev/null 2>&1; do sleep 0.1; done
}

three_nodes_serve() {
    zabkeeper status --output json | jq -e '.nodes | map(select(.serving)) | length == 3'
}

# is_settled COMMAND...: its table shows only nodes that are up to date, and no change in progress below them.
is_settled() {
    local table
    table=$("$@" 2>&1) && ! grep -vE '^node | (leads|up to date) | (leading|following) .* 0 +yes +yes ' <<<"$table"
}

# The machines 2 and 3 have network namespaces of their own, so that each node can listen on 0.0.0.0. All other
# addresses belong to the shell's machine.
create_network() {
    ip -batch - <<NETWORK
link add lan up type bridge
$(printf 'address add 10.0.0.%s/24 dev lan\n' 1 4 5 6 7 8 9)
NETWORK
    local machine
    for machine in 2 3; do
        ip netns add "machine$machine" &&
            ip link add "port$machine" up master lan type veth peer name eth0 netns "machine$machine" &&
            printf '%s\n' "link set lo up" "link set eth0 up" "address add 10.0.0.$machine/24 dev eth0" |
            ip -netns "machine$machine" -batch - || return
    done
}

# node_config MACHINE [FIELDS]: prints the configuration in docs/start.md, for one of its three machines.
node_config() {
    local data_dir=/var/lib/zabkeeper
    [ "$1" = 1 ] || data_dir=/var/lib/n$1
    # With TLS, a node refuses to open a ZooKeeper port without it.
    sed -n '/^{$/,/^}$/p' /run/checkout/docs/start.md | sed "/\"Host\"/s/10\.0\.0\.1/10.0.0.$1/g" |
        jq ".DataDir = \"$data_dir\" | .Timeouts.SyncMs = $sync_millis | . + {$2} |
            if .Tls then del(.ZooKeeperAddr) else . end"
}

# start_machines [FIELDS]: starts n1 as the service of the shell's machine, and n2 and n3 on theirs.
start_machines() {
    local fields='"AdminKeyApi": true'${1:+, $1} machine
    node_pids=()
    for machine in 2 3; do
        node_config $machine "$fields" >/run/n$machine.json
        nsenter --net=/run/netns/machine$machine zabkeeper server --config /run/n$machine.json &>/run/n$machine.log &
        node_pids+=($!)
    done
    mkdir -p /etc/zabkeeper
    node_config 1 "$fields" >/etc/zabkeeper/zabkeeper.json
    ln -sf /run/programs/zabkeeper /usr/local/bin/
    cp contrib/zabkeeper.service /etc/systemd/system/
    systemctl start zabkeeper || return
    export ZABKEEPER_ENDPOINTS=10.0.0.1:5003,10.0.0.2:5003,10.0.0.3:5003
    for machine in 1 2 3; do
        eventually curl --fail http://10.0.0.$machine:5004/readyz
    done
}

# Starts the machines with the certificate in a directory.
start_machines_with_tls() {
    start_machines "\"Tls\": {\"Ca\": \"$PWD/$1/ca.crt\", \"Cert\": \"$PWD/$1/node.crt\", \"Key\": \"$PWD/$1/node.key\"}"
}

stop_machines() {
    kill "${node_pids[@]}" && systemctl stop zabkeeper && wait "${node_pids[@]}"
}

# start_joining_node IP: starts a node that waits to be added.
start_joining_node() {
    zabkeeper server --join "$ZABKEEPER_ENDPOINTS" --address "$1:5003" --data-dir "/var/lib/$1" &>"/run/$1.log" &
    node_pids+=($!)
    eventually bash -c "true >/dev/tcp/$1/5003"
}

# Stops an ensemble of five, and keeps the data of n1 and n2.
lose_three_of_five_nodes() {
    start_joining_node 10.0.0.4 && start_joining_node 10.0.0.5 && zabkeeper member add 10.0.0.4:5003 10.0.0.5:5003 &&
        zabkeeper set answer 42 --endpoints 10.0.0.1:5003 && stop_machines && mv /var/lib/n2 /tmp/from-n2
}

# Gives a server and three copied directories the data of a real ZooKeeper.
copy_zookeeper_data() {
    mkdir -p /etc/zookeeper/conf && cp zoo.cfg /etc/zookeeper/conf/ || return
    local directory
    for directory in /srv/zookeeper zk1 zk2 zk3; do
        cp -r zookeeper/tests/data/ensemble-snappy $directory || return
    done
    echo 2 >zk2/myid && echo 3 >zk3/myid
}

# Writes the files of a single node, and of a client and a learner for `dev`.
write_gometa_configs() {
    local n1='{"ElectionAddr": "127.0.0.1:4211", "MessageAddr": "127.0.0.1:4212", "RequestAddr": "127.0.0.1:4213"}'
    node_config 4 | jq '{Host, Peer: []}' >node1.json &&
        echo '{"Peer": [{"RequestAddr": "127.0.0.1:4213"}]}' >client.json &&
        node_config 5 | jq "{Host, Peer: [$n1]}" >watcher.json
}

# start_dev [OPTION...]: returns when a majority serves.
start_dev() {
    zabkeeper dev --data-dir /run/dev --output json --set Timeouts.SyncMs=$sync_millis "$@" &>/run/dev.log &
    until grep -qs '"ready"' /run/dev.log; do
        kill -0 $! || return
        sleep 0.1
    done
    export ZABKEEPER_ENDPOINTS=127.0.0.1:4213,127.0.0.1:4223,127.0.0.1:4233
}

# Starts a reader and a watcher. The long key keeps the reader's traffic in KiB per second, also on a slow machine.
start_example_clients() {
    local key
    key=app/jobs/$(printf %02000d 7)
    zabkeeper set "$key" "$key" || return
    zabkeeper watch app --initial --endpoints 127.0.0.1:4223 >watcher.out 2>&1 &
    while sleep 0.01 && echo "get $key"; do :; done | zabkeeper client --endpoints 127.0.0.1:4213 >reader.out 2>&1 &
    eventually test -s watcher.out && eventually test -s reader.out
}

# Usage: import_example_keys PARENT COUNT
import_example_keys() {
    seq "$2" | jq -c --arg parent "$1" '{key: "\($parent)/\(.)", value: ("x" * 1000)}' | zabkeeper import -
}

setup_none() {
    create_network
}

setup_dev() {
    create_network && start_dev && eventually three_nodes_serve
}

# The shell is `admin`, and finds the CA where `zabkeeper certs` looks for it.
setup_dev_tls() {
    create_network && start_dev --tls && ln -s /run/dev/authority /run/dev/certs . &&
        export ZABKEEPER_TLS=$PWD/certs/admin && eventually three_nodes_serve
}

setup_machines() {
    create_network && start_machines
}

setup_machines_token() {
    TOKEN=a-token-for-the-examples-of-the-manual
    install -D -m 0600 <(echo $TOKEN) /etc/zabkeeper/token &&
        create_network && start_machines '"AdminTokenFile": "/etc/zabkeeper/token"'
}

setup_machines_tls() {
    create_network && zabkeeper certs init && zabkeeper certs node 10.0.0.1 10.0.0.2 10.0.0.3 &&
        zabkeeper certs client admin && start_machines_with_tls certs/node-10.0.0.1 &&
        export ZABKEEPER_TLS=$PWD/certs/admin
}

# write_program FILE COMMANDS: creates a script that stands for a program of the user.
write_program() {
    printf '#!/bin/sh\n%s\n' "$2" >"$1" && chmod +x "$1"
}

# after_output TEXT COMMANDS: runs the commands as in another terminal, once a command of the page has printed the text.
after_output() {
    {
        until grep -qsF "$1" /run/output-*; do sleep 0.1; done
        eval "$2"
    } &>/run/other-terminal.log &
}
