#!/usr/bin/env bash
# Patroni manages two PostgreSQL servers: replication, a change of configuration, fail-over after a crash, the old
# primary's return, and a switch-over back to it. With MOVE_CTL, the primary also outlasts a move from ZooKeeper.
. "$(dirname "$0")/lib.sh"

bin=$(printf '%s\n' /usr/lib/postgresql/*/bin | sort -V | tail -1)
cp -r "$PATRONI_DIR" "$run/site"
mkdir "$run/home"
password=$(od -An -N12 -tx1 /dev/urandom | tr -d ' ')
python=(env -i PATH=/usr/bin:/bin LANG=C.UTF-8 HOME="$run/home" PYTHONPATH="$run/site" /usr/bin/python3)
if [ "$(id -u)" -eq 0 ]; then # PostgreSQL does not run as root
    chown postgres "$run" "$run/home"
    python=(setpriv --reuid postgres --regid postgres --clear-groups "${python[@]}")
fi

declare -A sql_port=([a]=$port [b]=$((port + 1))) api_port=([a]=$((port + 2)) [b]=$((port + 3)))

member() { # NAME
    cat >"$run/$1.yml" <<YAML
name: $1
scope: pair
namespace: $root
zookeeper: {hosts: ["${endpoints//,/\", \"}"]}
restapi: {listen: "127.0.0.1:${api_port[$1]}", connect_address: "127.0.0.1:${api_port[$1]}"}
watchdog: {mode: "off"}
bootstrap:
  dcs: {ttl: 20, loop_wait: 2, retry_timeout: 9, postgresql: {use_pg_rewind: true}}
  initdb: [data-checksums, no-sync]
postgresql:
  listen: 127.0.0.1:${sql_port[$1]}
  connect_address: 127.0.0.1:${sql_port[$1]}
  bin_dir: $bin
  data_dir: $run/home/$1
  pgpass: $run/home/$1.pgpass
  basebackup: [no-sync, checkpoint: fast]
  authentication:
    superuser: {username: postgres, password: "$password"}
    replication: {username: replicator, password: "$password"}
  pg_hba: [host all all 127.0.0.1/32 scram-sha-256, host replication all 127.0.0.1/32 scram-sha-256]
  parameters:
    {unix_socket_directories: "", shared_buffers: 16MB, shared_memory_type: mmap, dynamic_shared_memory_type: mmap, fsync: "off"}
YAML
    start "$1" "${python[@]}" -m patroni "$run/$1.yml"
}

sql() { PGPASSWORD=$password PGCONNECT_TIMEOUT=5 "$bin/psql" -XqAt -h 127.0.0.1 -p "${sql_port[$1]}" -U postgres -c "$2"; }
ctl() { timeout "$step_timeout" "${python[@]}" "$run/site/bin/patronictl" -c "$run/a.yml" "$@"; }
roles() { http "127.0.0.1:${api_port[$1]}/cluster" | jq -r '[.members[] | "\(.name) \(.role) \(.state)"] | join(", ")'; }
quietly() { "$@" >&2; }

end_postgres() { # NAME: Patroni starts it in a session of its own. SIGQUIT ends it at once, with its children.
    local pid
    pid=$(head -1 "$run/home/$1/postmaster.pid" 2>/dev/null) || return 0
    grep -qF "$run/home/$1" "/proc/$pid/cmdline" 2>/dev/null || return 0
    kill -QUIT "$pid"
    for _ in $(seq 100); do grep -q . "/proc/$pid/cmdline" 2>/dev/null || break; sleep 0.1; done
}
cleanup() { end_postgres a; end_postgres b; }

primary_identity() { sql a "select left(pg_walfile_name(pg_current_wal_lsn()), 8), pg_postmaster_start_time()"; }

move_under_writes() {
    local identity origin
    check "a takes a table for a steady writer" "" sql a "create table beats (at timestamptz)"
    # One connection, which a demotion would close. psql exits at the first error.
    printf '%s\n' 'insert into beats values (now()) \watch 0.1' >"$run/beats.sql"
    start writer env PGPASSWORD="$password" \
        "$bin/psql" -Xq -v ON_ERROR_STOP=1 -h 127.0.0.1 -p "${sql_port[a]}" -U postgres -f "$run/beats.sql"
    expect "the writer runs" t sql a "select count(*) > 0 from beats"
    identity=$(primary_identity) origin=$(zk origin "$root/pair/leader")
    for _ in $(seq "${MOVE_COUNT:-1}"); do move_ensemble 20; done
    check "the leader key has its czxid and its session" "$origin" zk origin "$root/pair/leader"
    check "a has its timeline, and was not restarted" "$identity" primary_identity
    check "a was never demoted" "" sed -n '/demot/Ip' "$run/a.log"
    check "the writer has kept its connection" "" require_processes
    expect "b receives its writes" t sql b "select max(at) > now() - interval '2 s' from beats"
    check "the roles are the same" "a leader running, b replica streaming" roles b
    crash writer
}

begin "Patroni $(version "$PATRONI_DIR") with $("$bin/postgres" --version | cut -d' ' -f1,3)"
member a
expect "a makes a cluster and leads it" "a leader running" roles a
member b
expect "b joins as a standby" "a leader running, b replica streaming" roles b
check "a takes 1,000 rows" "" sql a "create table t as select generate_series(1, 1000) as n"
expect "b has them" "1000|500500" sql b "select count(*), sum(n) from t"
if moves; then move_under_writes; fi
check "patronictl changes a setting" "" quietly ctl edit-config --force --pg work_mem=7MB
expect "a applies it" 7MB sql a "show work_mem"
expect "b applies it" 7MB sql b "show work_mem"

stop_leader
expect "a holds the leader key" a zk get "$root/pair/leader"
crash a
end_postgres a
expect "b is promoted when the session of a has expired" f sql b "select pg_is_in_recovery()"
check "b holds the leader key" b zk get "$root/pair/leader"
check "b takes 1,000 more rows" "" sql b "insert into t select generate_series(1001, 2000)"

member a
expect "a returns as a standby" "a replica streaming, b leader running" roles b
expect "a has all rows" "2000|2001000" sql a "select count(*), sum(n) from t"
check "patronictl asks for a switch-over" "" quietly ctl switchover --force --leader b --candidate a
expect "a leads again" "a leader running, b replica streaming" roles a
check "a takes a last row" "" sql a "insert into t values (2001)"
expect "b has it" "2001|2003001" sql b "select count(*), sum(n) from t"
