# shellcheck shell=sh
# The interactive client, and gometa's spellings.
# shellcheck source=lib.sh
. "$(dirname "$0")/lib.sh"

echo "{\"Peer\": [{\"RequestAddr\": \"$ZABKEEPER_ENDPOINTS\"}]}" >client.json

# types TEXT COMMAND...: the command reads these lines.
types() {
    printf '%b' "$1" >in
    shift
    "$@" <in >out 2>err
}

types 'Add key value 3\nGet key-2\nDelete key 3\nquit\n' zabkeeper client || fail "a script: $(cat err)"
sed 's/ [0-9][0-9]*\.$/ N./' out >shown
cat >wanted <<'EOF'
Done 3 times, last at revision N.
value-2
Done 3 times, last at revision N.
EOF
cmp -s shown wanted || fail "a script printed $(cat out)"

# The exit code is that of the first command that failed, and the others are done.
types 'Get nothing\nSet color red\nfrobnicate\nGet color\n' zabkeeper client
[ $? = 1 ] || fail "the exit code of a key that is not there"
grep -qx red out || fail "the lines after an error are not done"
grep -q '^zabkeeper: line 1: ' err || fail "the number of the line is not told: $(cat err)"
types 'frobnicate\n' zabkeeper client
[ $? = 2 ] || fail "the exit code of a command that there is not"
types 'put words "two words"\nget words\nlist\n' zabkeeper client || fail "other spellings: $(cat err)"
{ grep -qx 'two words' out && grep -qx /words out; } || fail "other spellings printed $(cat out)"

# gometa asks for the words that are missing.
for flag in -client=true -client --client; do
    types 'Set\ncolor\nblue\n1\nGet\ncolor\nquit\n' gometa $flag -config=client.json || fail "$flag: $(cat err)"
    grep -qx blue out || fail "$flag printed $(cat out)"
done
types 'Get color\n' gometa -client -config client.json || fail "a flag and its value: $(cat err)"
ends 2 gometa -frobnicate
ends 2 gometa get color
prints blue zabkeeper get color -config client.json -timeout 5s

exit $failed
