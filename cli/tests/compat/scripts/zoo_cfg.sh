# shellcheck shell=sh
# The switch from ZooKeeper and back.
# shellcheck source=nodes_lib.sh
. "$(dirname "$0")/nodes_lib.sh"
unset ZABKEEPER_ENDPOINTS
fence=zk/version-2/log.7fffffffffffffff

cp -R "$fixtures/0.3.0/zookeeper" zk
echo 1 >zk/myid
echo "{\"AdminAddr\": \"$HOST:4324\", \"Limits\": {\"FreeBytes\": 0}}" >settings.json
printf '%s\n' "dataDir=$PWD/zk" "clientPortAddress=$HOST" clientPort=4325 admin.enableServer=false \
    zabkeeper.settings=settings.json zabkeeper.requestPort=4323 "server.1=$HOST:4322:4321" >zoo.cfg
export SERVER_JVMFLAGS='-Xmx1g -Dzookeeper.extendedTypesEnabled=true -Djute.maxbuffer=4194304'

ends 0 zabkeeper zookeeper check zoo.cfg --wait 1s --output json
has 'obstacles":\[\]' remarks data expected_stop_ms shortest_session_ms
{ cat zoo.cfg && echo zabkeeper.settings=missing.json; } >wrong.cfg
ends 1 zabkeeper zookeeper check wrong.cfg
ends 2 zabkeeper server --config wrong.cfg
[ ! -e $fence ] || fail "a check or a refused start has created the fence"
ends 0 zabkeeper zookeeper config zoo.cfg
tr -d ' \n' <out >compact && mv compact out
has 'ValueBytes":4194304' History

start zoo.cfg
[ -e $fence ] || fail "no fence"
prints top zabkeeper get late --config zoo.cfg
prints '' zabkeeper set after takeover --config zoo.cfg
ends 0 zabkeeper status --config zoo.cfg
ends 0 zabkeeper backup today.zkb --config zoo.cfg
eventually zabkeeper get after --at 1ms --config zoo.cfg

# An ACL hides the value of /late/acl.
ends 1 zabkeeper list late --values --config zoo.cfg --output json
has 'key":"/late/acl"' 'protected":true' 'key":"/late/m"'
ends 1 zabkeeper export late --config zoo.cfg
has 'key":"/late/m"'
mkfifo events
zabkeeper watch late --initial --config zoo.cfg --output json >events 2>err &
nodes="$nodes $!"
grep -m 1 '"whole"' events >out
has 'protected":\["/late/acl","/late/empty"\]'

ends 1 zabkeeper zookeeper revert zoo.cfg
prints '' zabkeeper set 'invalid-😀' name --config zoo.cfg
stop
ends 2 zabkeeper zookeeper revert zoo.cfg
ends 0 zabkeeper zookeeper revert zoo.cfg --dry-run --skip-invalid --drop-roles
ends 0 zabkeeper zookeeper revert zoo.cfg --skip-invalid --data-dir zk/zabkeeper --output other --allow-minority
[ -d other/version-2 ] || fail "--output has written nothing"
[ -e $fence ] || fail "a trial has removed the fence"
ends 0 zabkeeper zookeeper revert zoo.cfg --skip-invalid
[ ! -e $fence ] || fail "the fence is still there"
ends 0 zabkeeper zookeeper revert zoo.cfg
ends 0 zabkeeper zookeeper convert zoo.cfg reverted.zkb
prints takeover zabkeeper get after --from reverted.zkb

mkdir new
echo 1 >new/myid
echo "dataDir=$PWD/new" >>zoo.cfg
ends 0 zabkeeper restore today.zkb --config zoo.cfg
start zoo.cfg
prints takeover zabkeeper get after --config zoo.cfg

exit "$failed"
