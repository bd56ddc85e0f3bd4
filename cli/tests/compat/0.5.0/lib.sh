# shellcheck shell=sh
# What the scripts of 0.5.0 share. NEVER CHANGE THIS FILE.
# On the address HOST, the ports 4321 to 4346 are free.
# shellcheck source=../0.4.0/lib.sh
. "$(dirname "$0")/../0.4.0/lib.sh"
unset ZABKEEPER_CONFIG KAFKA_OPTS

# fetch URL: prints the body of a successful response.
fetch() {
    python3 -c 'import sys, urllib.request as http
print(http.build_opener(http.ProxyHandler({})).open(sys.argv[1], timeout=60).read().decode())' "$1"
}
