#!/usr/bin/env bash
# Two Kafka brokers in ZooKeeper mode: a replicated topic, messages, changes of configuration and of access rules, the
# crash of the controller, its return, the deletion of the topic. With MOVE_CTL, the controller also outlasts a move from
# ZooKeeper.
. "$(dirname "$0")/lib.sh"

# Kafka has no package of its own, but Solr's contains the broker for its cross-DC manager.
broker_jar=$(find "$SOLR9_DIR" -name 'kafka_2.13-*.jar' -path '*/cross-dc-manager/*')
solr=${broker_jar%/cross-dc-manager/*}
classpath="$solr/cross-dc-manager/lib/*:$solr/modules/cross-dc/lib/*:$solr/server/solr-webapp/webapp/WEB-INF/lib/*:$solr/server/lib/ext/*"

# With a SASL user and its password as further arguments, the brokers log in and protect their znodes.
sasl_user=${2:-} sasl_options=() sets_acls=false
if [ -n "$sasl_user" ]; then
    cat >"$run/jaas.conf" <<JAAS
Client { org.apache.zookeeper.server.auth.DigestLoginModule required username="$sasl_user" password="$3"; };
JAAS
    sasl_options=(-Djava.security.auth.login.config="$run/jaas.conf" -Dzookeeper.fips-mode=false) sets_acls=true
fi

broker() { # ID
    cat >"$run/$1.properties" <<PROPERTIES
broker.id=$1
listeners=PLAINTEXT://127.0.0.1:$((port + $1))
log.dirs=$run/data-$1
zookeeper.connect=$endpoints$root
zookeeper.session.timeout.ms=10000
zookeeper.connection.timeout.ms=30000
zookeeper.set.acl=$sets_acls
authorizer.class.name=kafka.security.authorizer.AclAuthorizer
allow.everyone.if.no.acl.found=true
auto.create.topics.enable=false
offsets.topic.num.partitions=2
offsets.topic.replication.factor=2
group.initial.rebalance.delay.ms=0
log.cleaner.enable=false
num.network.threads=1
num.io.threads=2
PROPERTIES
    start "broker-$1" java -Xmx256m $small_jvm "${sasl_options[@]}" -Djava.io.tmpdir="$run" -Dlog4j2.level=info \
        -cp "$classpath" kafka.Kafka "$run/$1.properties"
}

client() {
    BROKERS=127.0.0.1:$((port + 1)),127.0.0.1:$((port + 2)) PYTHONPATH=$KAFKA_CLIENT_DIR \
        timeout "$step_timeout" python3 "$apps/kafka_client.py" "$@"
}
controller() { zk get "$root/controller" | jq .brokerid; }
registrations() { zk origin "$root/controller"; zk origin "$root/brokers/ids/1"; zk origin "$root/brokers/ids/2"; }

move_with_controller() {
    local epoch before
    epoch=$(zk get "$root/controller_epoch") before=$(registrations)
    move_ensemble 10
    check "the controller has its epoch" "$epoch" zk get "$root/controller_epoch"
    check "the controller and the brokers have their czxids and sessions" "$before" registrations
    check "the topics are the same" "__consumer_offsets t" zk ls "$root/brokers/topics"
    check "all replicas are in sync" "1+2 1+2 1+2 1+2" client in_sync
}

begin "$(basename "$broker_jar" .jar)"
broker 1
broker 2
expect "both brokers register" "1 2" zk ls "$root/brokers/ids"
# A client hangs if it first connects to a broker that has no metadata yet.
expect "broker 1 knows both" "1 2" client brokers "127.0.0.1:$((port + 1))"
expect "broker 2 knows both" "1 2" client brokers "127.0.0.1:$((port + 2))"
check "a topic is made" "" client create
check "it gets a fourth partition" "" client grow
expect "all partitions have two replicas in sync" "1+2 1+2 1+2 1+2" client in_sync
check "1,000 messages are acknowledged" 1000 client produce 0 1000
check "a group consumes them" "1000 499500" client consume first 1000
if moves; then move_with_controller; fi
check "a broker's setting is changed" "" client configure
expect "the broker applies it" 7654321 client configured
check "an access rule is added" "" client allow
expect "it is listed" User:alice client allowed
if [ -n "$sasl_user" ]; then
    check "only the brokers may change a topic" "sasl:$sasl_user:31 world:anyone:1" zk acl "$root/brokers/topics/t"
    check "only they may read a broker's settings" "error -102" zk get "$root/config/brokers/1"
fi

stop_leader
expect "there is a controller" true eval "controller | jq '. == 1 or . == 2'"
old=$(controller) new=$((3 - old))
crash "broker-$old"
expect "the other broker takes over when the controller's session has expired" "$new" controller
expect "it leads all partitions" "$new $new $new $new" client in_sync
check "1,000 more messages are acknowledged" 1000 client produce 1000 2000
check "the group goes on where it was" "1000 1499500" client consume first 1000

broker "$old"
expect "the crashed broker returns and catches up" "1+2 1+2 1+2 1+2" client in_sync
check "a new group consumes everything" "2000 1999000" client consume second 2000
check "the topic is deleted" "" client delete
expect "its nodes are gone" __consumer_offsets zk ls "$root/brokers/topics"
