# shellcheck shell=sh
# What the scripts of 0.5.0 share. NEVER CHANGE THIS FILE.
# On the address HOST, the ports 4321 to 4346 are free.
# shellcheck source=../0.4.0/lib.sh
. "$(dirname "$0")/../0.4.0/lib.sh"
unset ZABKEEPER_CONFIG KAFKA_OPTS

# fetch URL [TOKEN_FILE]: prints the body of a successful response.
fetch() {
    python3 -c 'import sys, urllib.request as http
headers = {"Authorization": "Bearer " + open(it).read().strip() for it in sys.argv[2:]}
request = http.Request(sys.argv[1], headers=headers)
print(http.build_opener(http.ProxyHandler({})).open(request, timeout=60).read().decode())' "$@"
}
