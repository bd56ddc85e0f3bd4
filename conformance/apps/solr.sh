#!/usr/bin/env bash
# Two SolrCloud nodes: a replicated collection, a change of schema, documents, the page on ZooKeeper's health, the crash
# of the node that is overseer and shard leader, its return, the deletion of the collection.
. "$(dirname "$0")/lib.sh"

solr=$(find "$SOLR_DIR" -path '*/server/start.jar')
solr=${solr%/server/start.jar}
declare -A at=([a]=$port [b]=$((port + 1)))

node() { # NAME
    mkdir -p "$run/$1/logs"
    # --force lets Solr run as root.
    start "$1" env SOLR_INCLUDE=/dev/null SOLR_HOME="$run/$1" SOLR_LOGS_DIR="$run/$1/logs" SOLR_PID_DIR="$run/$1" \
        SOLR_HOST_ADVERTISE=127.0.0.1 SOLR_HOST_BIND=127.0.0.1 SOLR_PORT_LISTEN="${at[$1]}" STOP_PORT=$((at[$1] + 2)) \
        ZK_HOST="$endpoints$root" ZK_CREATE_CHROOT=true ZK_CLIENT_TIMEOUT=10000 SOLR_JAVA_HOME="$SOLR_DIR/env/lib/jvm" \
        SOLR_HEAP=256m GC_TUNE="$small_jvm" GC_LOG_OPTS= SOLR_ULIMIT_CHECKS=false SOLR_SECURITY_MANAGER_ENABLED=false \
        SOLR_OPTS="-Djava.io.tmpdir=$run/$1" bash "$solr/bin/solr" start -f --force
}

query() { http "127.0.0.1:${at[$1]}/solr/$2" "${@:4}" | jq -r "if .error then .error.msg else $3 end"; } # NAME PATH FILTER [CURL_ARGUMENT...]
request() { query "$1" "$2" .responseHeader.status "${@:3}"; }
cluster() { query "$1" "admin/collections?action=CLUSTERSTATUS" ".cluster | $2"; }
shard() { cluster "$1" "[.collections.c.shards.shard1.replicas[] | $2] | join(\" \")"; }
leader() { shard "$1" 'select(.leader == "true") | .node_name'; }
overseer() { query "$1" "admin/collections?action=OVERSEERSTATUS" .leader; }
name() { echo "127.0.0.1:${at[$1]}_solr"; }
documents() { query "$1" "c/select?q=*:*&rows=0&distrib=false&stats=true&stats.field=n" '"\(.response.numFound) \(.stats.stats_fields.n.sum | floor)"'; }
health() { query a admin/zookeeper/status '.zkStatus | [.status] + (.errors // []) | join("; ")'; }
index() { # NAME FIRST END
    request "$1" "c/update?commit=true" --json "$(jq -nc "[range($2; $3) | {id: tostring, n: .}]")"
}

begin "Solr $(version "$SOLR_DIR")"
node a
expect "a starts and becomes the overseer" "$(name a)" overseer a
node b
expect "b joins" 2 cluster b '.live_nodes | length'
check "a collection is made on a" 0 request b "admin/collections?action=CREATE&name=c&numShards=1&createNodeSet=$(name a)"
check "it gets a replica on b" 0 request b "admin/collections?action=ADDREPLICA&collection=c&shard=shard1&node=$(name b)"
expect "both replicas are active" "active active" shard b .state
check "b adds a field to the schema" 0 request b c/schema --json '{"add-field": {"name": "n", "type": "plong"}}'
expect "a knows the field" plong query a c/schema/fields/n .field.type
check "500 documents go in" 0 index b 0 500
expect "a has them" "500 124750" documents a
expect "b has them" "500 124750" documents b
check "an alias is made" 0 request a "admin/collections?action=CREATEALIAS&name=other&collections=c"
expect "b answers to it" 500 query b "other/select?q=*:*&rows=0" .response.numFound
expect "the page on ZooKeeper's health is green" green health

stop_leader
expect "a leads the shard" "$(name a)" leader b
crash a
expect "b leads it when the session of a has expired" "$(name b)" leader b
expect "b is the overseer" "$(name b)" overseer b
check "500 more documents go in" 0 index b 500 1000

node a
expect "a returns and catches up" "1000 499500" documents a
expect "both replicas are active" "active active" shard a .state
check "the alias is deleted" 0 request a "admin/collections?action=DELETEALIAS&name=other"
check "the collection is deleted" 0 request a "admin/collections?action=DELETE&name=c"
expect "its nodes are gone" "" zk ls "$root/collections"
