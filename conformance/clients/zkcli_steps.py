"""Commands for zkCli.sh, and patterns for their output."""

from typing import NamedTuple


class Step(NamedTuple):
    command: str
    required: tuple[str, ...]
    forbidden: str | None


def step(command: str, *required: str, forbidden: str | None = None) -> Step:
    return Step(command, required, forbidden)


ANY_OUTPUT = r"\S"
STAT = [
    r"^cZxid = 0x[0-9a-f]+$",
    r"^ctime = \w+",
    r"^mZxid = 0x[0-9a-f]+$",
    r"^mtime = \w+",
    r"^pZxid = 0x[0-9a-f]+$",
    r"^cversion = \d+$",
    r"^aclVersion = \d+$",
]

STEPS = [
    step("create /cli top", r"^Created /cli$"),
    step("create /cli/a hello", r"^Created /cli/a$"),
    step("create /cli/a again", r"^Node already exists: /cli/a$"),
    step("create /cli/x/y z", r"^Node does not exist: /cli/x/y$"),
    step("get /cli/a", r"^hello$"),
    step(
        "get -s /cli/a",
        r"^hello$",
        r"^dataVersion = 0$",
        r"^dataLength = 5$",
        r"^ephemeralOwner = 0x0$",
        r"^numChildren = 0$",
        *STAT,
    ),
    step("get /cli/nope", r"^Node does not exist: /cli/nope$"),
    step("set /cli/a world", forbidden=ANY_OUTPUT),
    step("set -s /cli/a worlds", r"^dataVersion = 2$", r"^dataLength = 6$"),
    step("set -v 9 /cli/a no", r"^version No is not valid : /cli/a$"),
    step("set -v 2 /cli/a yes", forbidden=ANY_OUTPUT),
    step("get /cli/a", r"^yes$"),
    step("stat /cli/a", r"^dataVersion = 3$", *STAT),
    step("stat /cli/nope", r"^Node does not exist: /cli/nope$"),
    step("create -e /cli/e eph", r"^Created /cli/e$"),
    step("stat /cli/e", r"^ephemeralOwner = 0x[1-9a-f][0-9a-f]*$"),
    step("create /cli/e/child x", r"^Ephemerals cannot have children: /cli/e/child$"),
    step("create -s /cli/s- q", r"^Created /cli/s-0000000002$"),
    step("create -s -e /cli/se- q", r"^Created /cli/se-0000000003$"),
    step("create /cli/a/b deep", r"^Created /cli/a/b$"),
    step("create /cli/a/b/c deeper", r"^Created /cli/a/b/c$"),
    step("ls /cli", r"^\[a, e, s-0000000002, se-0000000003\]$"),
    step(
        "ls -s /cli",
        r"^\[a, e, s-0000000002, se-0000000003\]$",
        r"^numChildren = 4$",
        r"^cversion = 4$",
    ),
    step(
        "ls -R /cli",
        r"^/cli$\n^/cli/a$\n^/cli/e$\n^/cli/s-0000000002$\n^/cli/se-0000000003$\n^/cli/a/b$\n^/cli/a/b/c$"
        r"|^/cli$\n^/cli/a$\n^/cli/a/b$\n^/cli/a/b/c$\n^/cli/e$\n^/cli/s-0000000002$\n^/cli/se-0000000003$",
    ),
    step(
        "getEphemerals /cli",
        r"^\[/cli/e, /cli/se-0000000003\]$|^\[/cli/se-0000000003, /cli/e\]$",
    ),
    step("getAllChildrenNumber /cli", r"^6$"),
    step("create -c /cli/box", r"^Created /cli/box$"),
    step("stat /cli/box", r"^ephemeralOwner = 0x0$"),
    step("create -t 3600000 /cli/brief x", r"^Created /cli/brief$"),
    step("stat /cli/brief", r"^ephemeralOwner = 0x0$"),
    step("ls -w /cli/a", r"^\[b\]$"),
    step("create /cli/a/d x", r"^Created /cli/a/d$"),
    step("get -w /cli/a/d", r"^x$"),
    step("set /cli/a/d y"),
    step("stat -w /cli/a/d", r"^dataVersion = 1$"),
    step("delete /cli/a/d"),
    step("addWatch -m PERSISTENT_RECURSIVE /cli/a/b", forbidden=r"(?i)error|not"),
    step("create /cli/a/b/w x", r"^Created /cli/a/b/w$"),
    step("delete /cli/a/b/w"),
    step("removewatches /cli/a/b -a", forbidden=r"(?i)error|No such|Unimplemented"),
    step("getAcl /cli/a", r"^'world,'anyone$\n^: cdrwa$"),
    step("setAcl /cli/a/b world:anyone:r", forbidden=ANY_OUTPUT),
    step("getAcl -s /cli/a/b", r"^'world,'anyone$\n^: r$", r"^aclVersion = 1$"),
    step("set /cli/a/b denied", r"^Insufficient permission : /cli/a/b$"),
    step("delete /cli/a/b/c", r"^Insufficient permission : /cli/a/b/c$"),
    step("setAcl /cli/a/b world:anyone:cdrwa", r"^Insufficient permission : /cli/a/b$"),
    step(
        "create /cli/noauth x auth::cdrwa",
        r"^Acl is not valid : /cli/noauth$|KeeperErrorCode = InvalidACL|is not valid",
    ),
    step("addauth digest bob:one", forbidden=r"(?i)fail"),
    step("create /cli/priv secret auth::cdrwa", r"^Created /cli/priv$"),
    step(
        "getAcl /cli/priv",
        r"^'digest,'bob:D/eAEbqvjL5PkZxmcCd18AkKhd4=$|^'digest,'bob:[A-Za-z0-9+/]{27}=$",
        r"^: cdrwa$",
    ),
    step("get /cli/priv", r"^secret$"),
    step("whoami", r"^ip: 127\.0\.0\.1$|127\.0\.0\.1", r"digest: bob|^digest:? +bob"),
    step("sync /cli", r"^Sync is OK$"),
    step("get /zookeeper/config", forbidden=r"(?i)error|does not exist"),
    step(
        "delete -v 7 /cli/s-0000000002",
        r"^version No is not valid : /cli/s-0000000002$",
    ),
    step("delete -v 0 /cli/s-0000000002", forbidden=ANY_OUTPUT),
    step("delete /cli/a", r"^Node not empty: /cli/a$"),
    step("delete /cli/nope", r"^Node does not exist: /cli/nope$"),
    step("create bad x", r"Path must start with /"),
    # In one step, because the command that separates steps needs a session.
    step("close\nconnect ENDPOINT"),
    step("stat /cli/e", r"^Node does not exist: /cli/e$"),
    step("get /cli/priv", r"^Insufficient permission : /cli/priv$"),
    step("addauth digest bob:one"),
    step("get /cli/priv", r"^secret$"),
    step("deleteall /cli/priv", forbidden=r"(?i)Failed"),
    step("deleteall /cli/nope", r"^Node does not exist: /cli/nope$"),
    step("delete /cli/a/b/c", r"^Insufficient permission : /cli/a/b/c$"),
]

# The client prints events from another thread, so they belong to no step.
EVENTS = [
    ("NodeChildrenChanged", "/cli/a"),
    ("NodeDataChanged", "/cli/a/d"),
    ("NodeDeleted", "/cli/a/d"),
    ("NodeCreated", "/cli/a/b/w"),
    ("NodeDeleted", "/cli/a/b/w"),
    ("PersistentWatchRemoved", "/cli/a/b"),
]

# Commands that run in a process of their own after the steps, and their exit codes.
SINGLE_COMMANDS = {
    "ls /cli": 0,
    "get /cli/nope": 1,
    "create /cli x": 1,
    "delete /cli": 1,
}
