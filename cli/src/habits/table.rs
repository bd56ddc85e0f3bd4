//! The commands and options of etcdctl and zkCli, and what becomes of them.

use HabitAction::{Hint, Ignore, Replace};

#[derive(Clone, Copy, Debug)]
pub(super) enum HabitAction {
    /// Only for words whose replacement has the same effect on the data. For example, `del --prefix
    /// app` also deletes `apple` in etcd, and zkCli's `-t` counts milliseconds, so both get a hint.
    Replace(&'static str),
    /// The words select what the command does anyway.
    Ignore,
    /// Nothing is executed. A test parses each command between backticks.
    Hint(&'static str),
}

pub(super) const TOP_LEVEL: &str = "";
pub(super) const ANY_COMMAND: &str = "*";
/// Stands for an argument after the last one that the command accepts.
pub(super) const EXTRA_ARGUMENT: &str = "<extra>";
/// Stands for a command line that ends without the program to run.
pub(super) const MISSING_PROGRAM: &str = "<program>";

/// Each row has the commands to which it applies, the spellings of one or two words that may follow
/// them, and the action. `|` separates alternatives. The first matching row wins.
#[rustfmt::skip]
pub(super) const FOREIGN_COMMANDS: &[(&str, &str, HabitAction)] = &[
    // Running a node
    (TOP_LEVEL, "start|start-foreground", Hint("run a node with `zabkeeper server --config FILE`")),
    ("server", EXTRA_ARGUMENT, Hint("name the file with `zabkeeper server --config FILE`")),
    // Connection and output
    (ANY_COMMAND, "--json|-w json|--write-out json", Replace("--output=json")),
    (ANY_COMMAND, "-w simple|-w table|--write-out simple|--write-out table", Ignore),
    (ANY_COMMAND, "--command-timeout", Replace("--timeout")),
    (ANY_COMMAND, "--dial-timeout", Hint(
        "one time limit covers connecting and the request: `zabkeeper get app --timeout 5s`")),
    (ANY_COMMAND, "-server|--server|--endpoint", Hint(
        "name the native ports of the nodes, not their ZooKeeper ports: \
         `zabkeeper client --endpoints 10.0.0.1:5003`")),
    (ANY_COMMAND, "--cacert|--cert|--key|--user|--password", Hint(
        "one directory contains the CA, and your certificate or token: \
         `zabkeeper status --tls certs/admin`")),
    (TOP_LEVEL, "version", Replace("--version")),
    (TOP_LEVEL, "connect", Hint("run `zabkeeper client --endpoints 10.0.0.1:5003`")),

    // Reading
    ("get", "--print-value-only", Ignore),
    ("get", "--prefix|--recursive|-r|-R|--keys-only|--from-key|--limit", Hint(
        "`zabkeeper list app --recursive` prints the keys below app, and --values adds their values")),
    ("get", "--count-only", Hint("`zabkeeper list app --recursive --count` counts the keys below app")),
    ("get", EXTRA_ARGUMENT, Hint(
        "get reads one key; `zabkeeper list app --recursive --values` reads all keys below app")),
    ("get|list", "--rev", Hint(
        "`zabkeeper get app --at 17` reads an old value from a node's history, and \
         `zabkeeper watch app --from 17` prints the changes since a revision")),
    ("get|list", "--consistency", Hint(
        "reads are linearizable; `zabkeeper get app --local` is a serializable read")),
    ("get|list", "-s", Hint("`zabkeeper get app --output json` prints the metadata of a key")),
    ("get|list", "-w", Hint(
        "to wait for changes, run `zabkeeper watch app --initial`; for JSON, add --output json")),
    ("list", "-R", Replace("--recursive")),
    ("list", "--keys-only", Ignore),
    ("list", "--prefix", Hint("`zabkeeper list app --recursive` prints all keys below app")),
    (TOP_LEVEL, "stat|ls2|exists", Hint(
        "`zabkeeper get app --output json` prints the metadata of a key")),
    (TOP_LEVEL, "getAllChildrenNumber", Hint("run `zabkeeper list app --recursive --count`")),
    (TOP_LEVEL, "sync", Hint("`zabkeeper get app` always returns the latest value")),

    // Writing
    ("set", EXTRA_ARGUMENT, Hint(
        "put a value with spaces in quotes: `zabkeeper set motd 'hello world'`; for a version, run \
         `zabkeeper cas app new --version 3`")),
    ("add", EXTRA_ARGUMENT, Hint(
        "put a value with spaces in quotes: `zabkeeper set motd 'hello world'`")),
    ("set", "-v", Hint("`zabkeeper cas app new --version 3` sets a key only if it has that version")),
    ("set", "-s", Hint("`zabkeeper set app new --output json` also prints the metadata")),
    ("set|delete", "--prev-kv", Hint(
        "a transaction can read a key and then change it: see `zabkeeper txn --help`")),
    ("set", "--lease", Hint("each key has its own time to live: `zabkeeper set app x --ttl 30s`")),
    ("add", "-s", Replace("--numbered")),
    ("add", "-e|-es|-se|--ephemeral", Hint(
        "an ephemeral key would vanish when this command ends; \
         `zabkeeper register app x -- sleep 60` keeps one while a program runs")),
    ("add", "-c", Hint("run `zabkeeper add app --container`")),
    ("add", "-t", Hint("write the time to live with its unit: `zabkeeper add app x --ttl 3000ms`")),
    ("delete", "-v", Replace("--version")),
    ("delete", "--prefix|--from-key|-R", Hint(
        "`zabkeeper delete app --recursive` deletes app itself and all keys below it, but not apple")),
    ("delete", EXTRA_ARGUMENT, Hint(
        "delete takes one key, and no range; for a version, run `zabkeeper delete app --version 3`")),
    (TOP_LEVEL, "deleteall|rmr", Hint("run `zabkeeper delete app --recursive`")),
    ("txn", "-i|--interactive", Hint("the steps come from stdin or a file: see `zabkeeper txn --help`")),

    // Watches
    ("watch", "--prefix|--recursive|-r", Hint(
        "`zabkeeper watch app` already covers all keys below app, but not apple")),
    ("watch", "--rev", Hint(
        "--from names the last revision to skip: for --rev 17, run `zabkeeper watch app --from 16`")),
    ("watch", EXTRA_ARGUMENT, Hint(
        "watch takes one key; to run a command for each change: `zabkeeper watch app --exec ./reload`")),
    (TOP_LEVEL, "addWatch|printwatches|removewatches", Hint("run `zabkeeper watch app`")),

    // Leases, locks and elections
    (TOP_LEVEL, "lease list|lease timetolive|getEphemerals", Hint(
        "run `zabkeeper session list`; `zabkeeper session show 17` lists the keys of a session")),
    (TOP_LEVEL, "lease revoke", Hint("`zabkeeper session kill 17` ends a session, and deletes its keys")),
    (TOP_LEVEL, "lease", Hint(
        "`zabkeeper set app x --ttl 30s` creates or renews a key that expires, and \
         `zabkeeper register app x -- sleep 60` keeps a key while a program runs")),
    ("lock|elect", "--ttl", Hint("run `zabkeeper lock jobs/report --session 10s -- ./report`")),
    ("lock", MISSING_PROGRAM, Hint(
        "a lock is held while a command runs: `zabkeeper lock jobs/report -- sleep infinity`")),
    ("elect", "-l|--listen", Hint("run `zabkeeper watch leaders/app --only --initial`")),
    ("elect", MISSING_PROGRAM, Hint(
        "the elected machine runs a command: `zabkeeper elect leaders/app --value me -- ./app`")),

    // The ensemble
    (TOP_LEVEL, "endpoint health|endpoint status", Replace("status")),
    (TOP_LEVEL, "endpoint|alarm|health|ruok|srvr|mntr", Hint(
        "`zabkeeper status` shows all nodes and their problems, and compares their data")),
    ("status", "--cluster", Ignore),
    (TOP_LEVEL, "config", Hint(
        "run `zabkeeper member list`; `zabkeeper zookeeper config zoo.cfg` converts a file")),
    (TOP_LEVEL, "reconfig", Hint("see `zabkeeper member --help`")),
    ("member", "update", Hint("see `zabkeeper member set-address --help`")),
    ("member add", "--peer-urls", Hint(
        "start the new node with --join, and name its native port: \
         `zabkeeper member add 10.0.0.4:5003`")),
    (TOP_LEVEL, "move-leader", Hint("run `zabkeeper leader move n2`")),
    (TOP_LEVEL, "snapshot restore", Hint("run `zabkeeper restore today.zkb --config zabkeeper.json`")),
    (TOP_LEVEL, "snapshot status", Hint("run `zabkeeper inspect today.zkb`")),
    (TOP_LEVEL, "snapshot", Hint("run `zabkeeper backup today.zkb`")),
    (TOP_LEVEL, "compact|compaction|defrag", Hint(
        "the nodes free old data by themselves; `zabkeeper status` warns if space is short")),
    (TOP_LEVEL, "check perf|check datascale", Hint("`zabkeeper bench` measures throughput and latency")),

    // Commands of `zabkeeper zookeeper`, without that word
    (TOP_LEVEL, "check", Hint(
        "run `zabkeeper zookeeper check zoo.cfg`; for a node's own file, run \
         `zabkeeper server --check --config zabkeeper.json`")),
    (TOP_LEVEL, "revert", Hint("run `zabkeeper zookeeper revert zoo.cfg`")),
    (TOP_LEVEL, "convert", Hint("run `zabkeeper zookeeper convert zoo.cfg zookeeper.zkb`")),
    (TOP_LEVEL, "compare", Hint("run `zabkeeper zookeeper compare old1:2181 new1:2181`")),

    // Users and permissions
    (TOP_LEVEL, "getAcl", Hint("run `zabkeeper get KEY --acl`")),
    (TOP_LEVEL, "setAcl|addauth", Hint(
        "use a ZooKeeper client for ACLs; for Zabkeeper's own permissions, see `zabkeeper role --help`")),
    (TOP_LEVEL, "auth|whoami", Hint(
        "`zabkeeper access` shows the mode and your user, and `zabkeeper access on` enforces the roles")),
    ("user|role", "get", Replace("show")),
    ("user", "passwd", Hint("users have tokens instead of passwords: `zabkeeper user token add alice`")),
    ("user", "grant-role|revoke-role", Hint(
        "run `zabkeeper user grant alice billing` or `zabkeeper user revoke alice billing`")),
    ("role", "grant-permission|revoke-permission", Hint(
        "run `zabkeeper role grant billing read,write:/app` or `zabkeeper role revoke billing write:/app`")),
];
