#!/usr/bin/env bash
# A current ClickHouse engine and its ZooKeeper client, as embedded in chDB, in two processes: a shared KeeperMap table,
# serial numbers, and functions and named collections that spread by watches. (chDB cannot run ReplicatedMergeTree.)
. "$(dirname "$0")/lib.sh"

engine() { start "$1" env PYTHONPATH="$CHDB_DIR" HOME="$run" AWS_EC2_METADATA_DISABLED=true python3 "$apps/chdb_engine.py" "$1"; }
sql() { # NAME QUERY
    rm -f "$1.answer"
    echo "$2" >"$1.next" && mv "$1.next" "$1.query"
    for _ in $(seq $((step_timeout * 10))); do [ ! -e "$1.answer" ] || break; require_processes; sleep 0.1; done
    cat "$1.answer"
}
refusal() { sql "$@" | grep -oE 'Node exists' | head -1; }
serials() { sql "$1" "SELECT min(n), max(n) FROM (SELECT generateSerialID('s') AS n FROM numbers(50))"; }

begin "chDB $(version "$CHDB_DIR")"
cat >config.xml <<XML
<clickhouse>
    <send_crash_reports><enabled>false</enabled></send_crash_reports>
    <zookeeper>
        $(tr , '\n' <<<"$endpoints" | sed -E 's|(.*):(.*)|<node><host>\1</host><port>\2</port></node>|')
        <session_timeout_ms>10000</session_timeout_ms>
        <sessions_path>$root/sessions</sessions_path>
    </zookeeper>
    <keeper_map_path_prefix>$root/maps</keeper_map_path_prefix>
    <series_keeper_path>$root/series</series_keeper_path>
    <user_defined_zookeeper_path>$root/functions</user_defined_zookeeper_path>
    <named_collections_storage><type>zookeeper</type><path>$root/collections</path></named_collections_storage>
</clickhouse>
XML
engine a
engine b
for name in a b; do
    check "$name makes the KeeperMap table" "" sql $name \
        "CREATE DATABASE d; USE d; CREATE TABLE m (k UInt64, v UInt64) ENGINE = KeeperMap('/m') PRIMARY KEY k"
done
check "a inserts 1,000 keys" "" sql a "INSERT INTO m SELECT number, number FROM numbers(1000)"
expect "b reads them" "1000 499500" sql b "SELECT count(), sum(v) FROM m"
check "b updates some" "" sql b "ALTER TABLE m UPDATE v = v + 1 WHERE k < 100"
check "b deletes some" "" sql b "ALTER TABLE m DELETE WHERE k >= 500"
expect "a sees both" "500 124850" sql a "SELECT count(), sum(v) FROM m"
check "a strict insert of an old key is refused" "Node exists" refusal a "INSERT INTO m SETTINGS keeper_map_strict_mode = 1 VALUES (700, 0), (1, 0)"
check "and leaves nothing behind" "500 124850" sql a "SELECT count(), sum(v) FROM m"
check "a draws 50 serial numbers" "0 49" serials a
check "b draws the next 50" "50 99" serials b
check "a defines a function" "" sql a "CREATE FUNCTION f AS x -> 2 * x"
expect "b learns it" 42 sql b "SELECT f(21)"
check "b replaces it" "" sql b "CREATE OR REPLACE FUNCTION f AS x -> 3 * x"
expect "a follows" 63 sql a "SELECT f(21)"
check "a makes a named collection" "" sql a "CREATE NAMED COLLECTION c AS k = 1"
expect "b learns it" c sql b "SELECT name FROM system.named_collections"

stop_leader
expect "a inserts a further key" "" sql a "INSERT INTO m VALUES (5000, 5000)"
expect "b reads it" "501 129850" sql b "SELECT count(), sum(v) FROM m"
check "the serial numbers go on" "100 149" serials a
expect "a replaces the function again" "" sql a "CREATE OR REPLACE FUNCTION f AS x -> 4 * x"
expect "b follows" 84 sql b "SELECT f(21)"
check "a drops the table" "" sql a "DROP TABLE m SYNC"
check "b drops the table" "" sql b "DROP TABLE m SYNC"
expect "its nodes are gone" "" zk ls "$root/maps"
