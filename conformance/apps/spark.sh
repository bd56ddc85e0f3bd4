#!/usr/bin/env bash
# Two standalone Spark masters, a worker and a running application. The active master crashes; the standby recovers
# worker and application from ZooKeeper, and the application goes on. Spark's session timeout is fixed at 60 s.
. "$(dirname "$0")/lib.sh"

spark=$SPARK_DIR

mkdir "$run/classes" "$run/conf"
javac -J-XX:TieredStopAtLevel=1 -proc:none -cp "$spark/jars/*" -d "$run/classes" "$apps/Sums.java"
jar -cf "$run/sums.jar" -C "$run/classes" .

begin "Spark $(version "$spark") with $(cd "$spark/jars" && echo zookeeper-3*.jar curator-recipes-*.jar)"
cat >"$run/conf/spark-defaults.conf" <<CONF
spark.deploy.recoveryMode ZOOKEEPER
spark.deploy.zookeeper.url $endpoints
spark.deploy.zookeeper.dir $root
spark.master.rest.enabled false
spark.driver.host 127.0.0.1
spark.driver.port $((port + 6))
spark.driver.memory 512m
spark.blockManager.port $((port + 7))
spark.executor.memory 512m
spark.ui.enabled false
CONF
masters=spark://127.0.0.1:$port,127.0.0.1:$((port + 1))
declare -A number=([a]=0 [b]=1)

launch() { # NAME SCRIPT ARGUMENT...
    start "$1" env SPARK_HOME="$spark" SPARK_CONF_DIR="$run/conf" SPARK_LOCAL_DIRS="$run" SPARK_DAEMON_MEMORY=200m \
        SPARK_LOCAL_IP=127.0.0.1 SPARK_LOCAL_HOSTNAME=127.0.0.1 JAVA_TOOL_OPTIONS="$small_jvm -Djava.io.tmpdir=$run" \
        bash "$spark/bin/$2" "${@:3}"
}
master() {
    launch "$1" spark-class org.apache.spark.deploy.master.Master --host 127.0.0.1 \
        --port $((port + number[$1])) --webui-port $((port + 2 + number[$1]))
}
state() { # NAME: the master's, then its workers' and its applications'
    http "127.0.0.1:$((port + 2 + number[$1]))/json/" | jq -r '[.status, (.workers + .activeapps + .completedapps)[].state] | join(" ")'
}
recorded() { zk ls "$root/master_status" | sed -E 's/_[^ ]*//g'; }

master a
expect "a becomes the active master" ALIVE state a
master b
launch worker spark-class org.apache.spark.deploy.worker.Worker --host 127.0.0.1 --port $((port + 4)) --webui-port $((port + 5)) \
    --cores 1 --memory 512m --work-dir "$run/worker" "$masters"
expect "a worker registers with a" "ALIVE ALIVE" state a
expect "b stands by" STANDBY state b
launch driver spark-submit --master "$masters" --class Sums --name sums "$run/sums.jar"
expect "an application registers with a" "ALIVE ALIVE RUNNING" state a
check "both are recorded in ZooKeeper" "app worker" recorded
expect "the application's first job gives the right sum" 500500 reported driver first

crash a
within $((60 + step_timeout)) "b takes over and recovers worker and application" "ALIVE ALIVE RUNNING" state b
touch "$run/continue"
expect "the application's second job gives the right sum" 2001000 reported driver second
may_exit[driver]=yes
touch "$run/end"
expect "b sees the application finish" "ALIVE ALIVE FINISHED" state b
expect "its record is gone" worker recorded
