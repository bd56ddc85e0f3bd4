"""Every difference from ZooKeeper 3.8.0 that the differential test accepts.

The reference is Debian's build, which already sends an event only to clients with READ.

None of them switches a comparison off: each replaces ZooKeeper's answer by another exact
answer. The test also ignores what the protocol leaves open: the values of zxids (but not
their order), session ids and times; and the order of children, of a connection's ids, and
of the deletions at the end of a session.
"""

from __future__ import annotations

from enum import Enum
from typing import NamedTuple

from wire import CREATES, LAYOUTS, Error, Flags, Op, Request, WatchType

MAX_PATH_BYTES = 4096
TTL_FLAGS = (Flags.TTL, Flags.TTL_SEQUENTIAL)
# createSession and deleteContainer.
INTERNAL_OPCODES = (-10, 20)
OPCODES_WITH_OTHER_NULL_ERRORS = (
    Op.SET_DATA,
    Op.SET_ACL,
    Op.ADD_WATCH,
    Op.REMOVE_WATCHES,
)


class Allowance(Enum):
    # `model.py` applies these, because they depend on the state.
    EXISTS_NEEDS_READ = "exists needs READ on an existing node, as since 3.8.4"
    MISSED_EVENTS_NEED_READ = (
        "without READ, setWatches sets a watch and reports no missed change"
    )
    WATCHES_COEXIST = (
        "a connection's kinds of watch on a path are independent, as in 3.9"
    )
    OWN_WATCHES_ONLY = "checkWatches ignores other connections, as in 3.9"
    INVALID_WATCH_PATH = "a watch on a path that no key can have is ignored"
    EXACT_ECHO = (
        "a path is echoed as it was sent, without Java's changes to its encoding"
    )
    # `substitution` applies these.
    NULL_PATH = "a null path is always -5"
    TTL_WITHOUT_FLAGS = (
        "createTTL without TTL flags is always -8; it can crash ZooKeeper"
    )
    RELATIVE_WATCH_PATH = (
        "checkWatches of a relative path is -121, and not sometimes -5"
    )
    INTERNAL_OPCODE = "the opcodes that ZooKeeper uses internally are unknown"
    PATH_LIMIT = f"creating a path above {MAX_PATH_BYTES} bytes is -8"
    READ_ONLY_SUBTREE = "/zookeeper is read-only"
    NO_RECONFIG = "reconfig is always disabled"
    LONE_CHECK = "check outside a multi gets -6 before the connection closes, as in 3.9"
    NEW_WATCH_TYPES = "checkWatches and removeWatches know types 4 and 5, as in 3.9"
    # `scenario.py` applies this one.
    CREATE2_IN_MULTI = "the result of a create2 in a multi has a Stat, as in 3.9"
    # `pause_between` applies these.
    PIPELINED_SET_ACL = (
        "a new ACL applies to the writes that are pipelined behind its setACL"
    )
    REJECTED_MULTI = "writes behind a multi that got -5 see none of its operations"
    ORDERED_REPLIES = "replies to auth, SASL and unknown opcodes keep their place"


class Substitution(NamedTuple):
    allowance: Allowance
    # None if the model decides.
    error: Error | None


def substitution(request: Request) -> Substitution | None:
    """The answer to a request that ZooKeeper must not get, since its state would diverge."""
    path = request.path or ""
    if request.missing_bytes:
        return None
    if request.op in INTERNAL_OPCODES:
        return Substitution(Allowance.INTERNAL_OPCODE, Error.UNIMPLEMENTED)
    if request.path is None and request.op in OPCODES_WITH_OTHER_NULL_ERRORS:
        return Substitution(Allowance.NULL_PATH, Error.MARSHALLING)
    if (
        request.op == Op.CREATE_TTL
        and request.flags not in TTL_FLAGS
        and request.ttl < 0
    ):
        return Substitution(Allowance.TTL_WITHOUT_FLAGS, Error.BAD_ARGUMENTS)
    if (
        request.op == Op.CHECK_WATCHES
        and request.mode in list(WatchType)
        and path[:1] != "/"
    ):
        return Substitution(Allowance.RELATIVE_WATCH_PATH, Error.NO_WATCHER)
    if request.op in CREATES and len(path) > MAX_PATH_BYTES:
        return Substitution(Allowance.PATH_LIMIT, Error.BAD_ARGUMENTS)
    if path.startswith("/zookeeper") and (
        request.op in (Op.SET_DATA, Op.SET_ACL) or path.endswith("/new")
    ):
        return Substitution(Allowance.READ_ONLY_SUBTREE, Error.NO_AUTH)
    if request.op == Op.RECONFIG:
        return Substitution(Allowance.NO_RECONFIG, Error.RECONFIG_DISABLED)
    if request.op == Op.CHECK:
        return Substitution(Allowance.LONE_CHECK, Error.UNIMPLEMENTED)
    is_new_type = request.mode in (WatchType.PERSISTENT, WatchType.RECURSIVE)
    if request.op in (Op.CHECK_WATCHES, Op.REMOVE_WATCHES) and is_new_type:
        return Substitution(Allowance.NEW_WATCH_TYPES, None)
    return None


def overtakes(request: Request) -> bool:
    """True if ZooKeeper answers this request on arrival."""
    return request.op in (Op.AUTH, Op.SASL) or request.op not in LAYOUTS


def pause_between(previous: Request, request: Request) -> Allowance | None:
    """The reason why ZooKeeper must answer `previous` before it gets `request`."""
    if overtakes(request):
        return Allowance.ORDERED_REPLIES
    if any(it.op != Op.CREATE_TTL and it.flags in TTL_FLAGS for it in previous.ops):
        return Allowance.REJECTED_MULTI
    return Allowance.PIPELINED_SET_ACL if previous.op == Op.SET_ACL else None
