#!/usr/bin/env bash
# Two ClickHouse servers hold one ReplicatedMergeTree table: distributed DDL, inserts on both, a merge, deduplication,
# a mutation, a new column, a quorum insert, the crash of the leading replica and its return.
. "$(dirname "$0")/lib.sh"

server=$(dpkg -L clickhouse-server | grep 'bin/clickhouse-server$')
declare -A base=([a]=$port [b]=$((port + 3))) # HTTP, native protocol, exchange of parts

replica() { # NAME
    mkdir -p "$run/$1"
    cat >"$run/$1/config.xml" <<XML
<yandex>
    <logger><level>information</level><console>1</console></logger>
    <listen_host>127.0.0.1</listen_host>
    <http_port>${base[$1]}</http_port>
    <tcp_port>$((base[$1] + 1))</tcp_port>
    <interserver_http_host>127.0.0.1</interserver_http_host>
    <interserver_http_port>$((base[$1] + 2))</interserver_http_port>
    <path>$run/$1/data/</path>
    <timezone>UTC</timezone>
    <mark_cache_size>67108864</mark_cache_size>
    <users_config>config.xml</users_config>
    <profiles><default><background_pool_size>4</background_pool_size></default></profiles>
    <quotas><default/></quotas>
    <users><default>
        <password/><networks><ip>127.0.0.1</ip></networks><profile>default</profile><quota>default</quota>
    </default></users>
    <zookeeper>
        $(tr , '\n' <<<"$endpoints" | sed -E 's|(.*):(.*)|<node><host>\1</host><port>\2</port></node>|')
        <session_timeout_ms>10000</session_timeout_ms>
    </zookeeper>
    <macros><replica>$1</replica></macros>
    <distributed_ddl><path>$root/ddl</path></distributed_ddl>
    <remote_servers><pair><shard>
        <internal_replication>true</internal_replication>
        <replica><host>127.0.0.1</host><port>$((base[a] + 1))</port></replica>
        <replica><host>127.0.0.1</host><port>$((base[b] + 1))</port></replica>
    </shard></pair></remote_servers>
</yandex>
XML
    start "$1" "$server" --config-file="$run/$1/config.xml"
}

sql() { http --fail-with-body "127.0.0.1:${base[$1]}/?${3:-}" --data-binary "$2"; } # NAME QUERY [SETTINGS]
insert() { sql "$1" "INSERT INTO t (n) SELECT number FROM system.numbers LIMIT $(($2 * 100)), 100" "${3:-}"; } # NAME BLOCK
twenty_blocks() { for i in 0 2 4 6 8 10 12 14 16 18; do insert a "$i" && insert b $((i + 1)) || return; done; }
both() { echo "$(sql a "$1" | tr '\t' ' '), $(sql b "$1" | tr '\t' ' ')"; }
on_cluster() { sql a "$1" | cut -f3 | xargs; } # each server's status
merge() { sql b "OPTIMIZE TABLE t" >&2; both "SELECT count() FROM system.parts WHERE table = 't' AND active"; }
totals="SELECT count(), sum(n) FROM t"

begin "ClickHouse $(dpkg-query -Wf '${Version}' clickhouse-server)"
replica a
replica b
expect "both servers answer" "1, 1" both "SELECT 1"
check "CREATE TABLE ON CLUSTER" "0 0" on_cluster \
    "CREATE TABLE default.t ON CLUSTER pair (n UInt64) ENGINE = ReplicatedMergeTree('$root/t', '{replica}') ORDER BY n"
expect "each sees two active replicas" "2 0, 2 0" both "SELECT active_replicas, is_readonly FROM system.replicas"
check "20 blocks go in, to a and b in turn" "" twenty_blocks
expect "both have all rows" "2000 1999000, 2000 1999000" both "$totals"
expect "OPTIMIZE leaves one part on both" "1, 1" merge
check "b is given a block that a has taken" "" insert b 0
check "it is not stored twice" "2000 1999000, 2000 1999000" both "$totals"
check "ALTER DELETE" "" sql a "ALTER TABLE t DELETE WHERE n >= 1000"
expect "both have carried out the mutation" "1000 499500, 1000 499500" both "$totals"
check "ALTER ADD COLUMN" "" sql b "ALTER TABLE t ADD COLUMN twice UInt64 DEFAULT 2 * n"
expect "both have the column" "999000, 999000" both "SELECT sum(twice) FROM t"
check "a takes a block with a quorum of two" "" insert a 20 insert_quorum=2
check "both have it at once" "1100 704450, 1100 704450" both "$totals"

stop_leader
expect "a takes a further block" "" insert a 30
expect "b takes a further block" "" insert b 31
expect "both have them" "1300 1324350, 1300 1324350" both "$totals"
expect "one of them leads" 1 eval "both 'SELECT is_leader FROM system.replicas' | tr -cd 1"
if [ "$(sql a "SELECT is_leader FROM system.replicas")" = 1 ]; then old=a new=b; else old=b new=a; fi
crash "$old"
expect "the other leads when its session has expired" $'1\t1' sql "$new" "SELECT is_leader, active_replicas FROM system.replicas"
check "it takes a block alone" "" insert "$new" 32
replica "$old"
expect "the crashed replica returns and catches up" "1400 1649300, 1400 1649300" both "$totals"
check "DROP TABLE on a" "" sql a "DROP TABLE t"
check "DROP TABLE on b" "" sql b "DROP TABLE t"
check "the table's nodes are gone" ddl zk ls "$root"
