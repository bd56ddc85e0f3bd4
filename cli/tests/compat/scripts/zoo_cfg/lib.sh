# shellcheck shell=sh
# What the scripts for a node that runs from zoo.cfg share.
#
# Such a script runs as the node's user, in the environment that ../lib.sh describes. In addition, ZOO_CFG names the
# node's file, ADMIN its admin port, METRICS the port of its metrics provider, and ADMIN_SERVER that of its AdminServer.
# NODE_TOKEN is the file with the node's token.
# shellcheck source=../lib.sh
. "$(dirname "$0")/../lib.sh"
export ZABKEEPER_TIMEOUT=60s

# fetch URL [TOKEN_FILE]: prints the body of a successful response.
fetch() {
    python3 -c 'import sys, urllib.request as http
headers = {"Authorization": "Bearer " + open(it).read().strip() for it in sys.argv[2:]}
request = http.Request(sys.argv[1], headers=headers)
sys.stdout.buffer.write(http.build_opener(http.ProxyHandler({})).open(request, timeout=60).read())' "$@"
}
