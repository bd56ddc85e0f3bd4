#!/usr/bin/env bash
# Curator's recipes among four clients: locks, counters, a barrier, transactions, leader election, a cache, nodes that
# outlive a session. With SERVER_CTL, a server stops while the clients contend for a lock.
. "$(dirname "$0")/lib.sh"

classpath=$(printf '/usr/share/java/%s.jar:' curator-{client,framework,recipes} zookeeper zookeeper-jute guava slf4j-{api,simple})$run

javac -J-XX:TieredStopAtLevel=1 -proc:none -nowarn -cp "$classpath" -d "$run" "$apps/CuratorScenario.java"

begin "Curator $(dpkg-query -Wf '${Version}' libcurator-recipes-java)"
start java java -Xmx128m $small_jvm -Dorg.slf4j.simpleLogger.defaultLogLevel=error -cp "$classpath" \
    CuratorScenario "$endpoints" "$root"
expect "InterProcessMutex guards 100 increments" "0 overlaps, 0 lost" reported java mutex
expect "InterProcessReadWriteLock admits two readers, and a writer only after them" "true false true" reported java read-write
expect "InterProcessSemaphoreV2 gives a third lease only after a return" "false true" reported java semaphore
expect "DistributedAtomicLong counts to 100" 100 reported java counter
expect "DistributedDoubleBarrier holds everyone back" "0 early" reported java barrier
expect "a transaction commits" "/t/s-0000000000 1 two" reported java commit
expect "a transaction rolls back" "BADVERSION [s-0000000000] two" reported java rollback
expect "LeaderLatch elects the first" "[p0]" reported java "leader at first"
expect "then the second, when the first resigns" "[p1]" reported java "leader after close"
expect "then the third, when the second loses its session" "[p2]" reported java "leader after expiry"
expect "PersistentNode returns in a new session" here reported java "persistent node"
expect "PersistentTtlNode is made and touched" here reported java "ttl node"
expect "CuratorCache loads a tree" 2 reported java "cache loaded"
expect "it reports a new node" "NODE_CREATED /tree/deep/x 1" reported java "cache create"
expect "it reports new data" "NODE_CHANGED /tree/deep/x 2" reported java "cache set"
expect "the clients contend for a lock again" true reported java "long mutex begun"
stop_leader
touch "$run/continue"
expect "the lock has held" "0 overlaps, 0 lost" reported java "long mutex"
expect "the cache reports a deletion" "NODE_DELETED /tree/deep/x" reported java "cache delete"
expect "the clients close" true reported java closed
expect "the ephemeral node is gone" "error -101" zk get "$root/lasting/node"
