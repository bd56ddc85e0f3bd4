"""Derives a subject's expected packets from ZooKeeper's replies.

The model decides no write: it follows ZooKeeper's results, and tracks only what watches and
read permissions need. Without allowances, it must reproduce ZooKeeper's packets exactly,
which the differential test checks in every round.
"""

from __future__ import annotations

import ipaddress
import struct
from collections import Counter, defaultdict
from dataclasses import dataclass, field, replace
from enum import Enum

from allowances import Allowance, substitution
from wire import (
    CREATES,
    READ,
    SET_WATCHES,
    SUPER_CREDENTIALS,
    Acl,
    Change,
    Error,
    Event,
    Flags,
    Op,
    Packet,
    Request,
    Result,
    WatchMode,
    WatchType,
    digest_id,
)


class Kind(Enum):
    """The kinds of watch, in the order of setWatches2."""

    DATA = 0
    EXIST = 1
    CHILD = 2
    PERSISTENT = 3
    RECURSIVE = 4


class Table(Enum):
    DATA = 0
    CHILD = 1


TABLES = {
    Kind.DATA: [Table.DATA],
    Kind.EXIST: [Table.DATA],
    Kind.CHILD: [Table.CHILD],
    Kind.PERSISTENT: list(Table),
    Kind.RECURSIVE: list(Table),
}
ONE_SHOT_KINDS = {Kind.DATA, Kind.EXIST, Kind.CHILD}
KINDS_OF_TYPE: dict[int, set[Kind]] = {
    WatchType.CHILDREN: {Kind.CHILD},
    WatchType.DATA: {Kind.DATA, Kind.EXIST},
    WatchType.ANY: set(Kind),
    WatchType.PERSISTENT: {Kind.PERSISTENT},
    WatchType.RECURSIVE: {Kind.RECURSIVE},
}
TABLES_OF_TYPE: dict[int, list[Table]] = {
    WatchType.CHILDREN: [Table.CHILD],
    WatchType.DATA: [Table.DATA],
}


def parent_of(path: str) -> str:
    return path.rpartition("/")[0]


def is_key(path: str) -> bool:
    """True if Zabkeeper's native port, which allows more characters, can create the path."""
    is_text = not any(it == "\0" or "\ud800" <= it <= "\udfff" for it in path)
    names = set(path.split("/")[1:])
    return path.startswith("/") and is_text and not names & {"", ".", ".."}


def as_java_echoes(path: str) -> str:
    """Java replaces invalid UTF-8, and encodes each half of a surrogate pair on its own."""
    text = path.encode(errors="surrogateescape").decode(errors="replace")
    units = "".join(
        chr(it) for (it,) in struct.iter_unpack(">H", text.encode("utf-16-be"))
    )
    return units.encode(errors="surrogatepass").decode(errors="surrogateescape")


@dataclass
class Node:
    acl: Acl
    owner: int | None
    mzxid: int
    pzxid: int
    version: int = 0


def missed_change(node: Node | None, kind: Kind, since: int) -> Change | None:
    if not node:
        return Change.DELETED if kind in (Kind.DATA, Kind.CHILD) else None
    if kind == Kind.EXIST:
        return Change.CREATED
    if kind == Kind.DATA and node.mzxid > since:
        return Change.DATA_CHANGED
    if kind == Kind.CHILD and node.pzxid > since:
        return Change.CHILDREN_CHANGED
    return None


@dataclass
class Client:
    """The state that ends with a connection."""

    address: str
    digests: list[str] = field(default_factory=list)
    watches: defaultdict[tuple[Table, str], set[Kind]] = field(
        default_factory=lambda: defaultdict(set)
    )

    def may_read(self, acl: Acl) -> bool:
        return digest_id(SUPER_CREDENTIALS) in self.digests or any(
            it.permissions & READ and self._has_id(it.scheme, it.id) for it in acl
        )

    def _has_id(self, scheme: str, text: str) -> bool:
        if scheme == "ip":
            network = ipaddress.ip_network(text, strict=False)
            return ipaddress.ip_address(self.address) in network
        return scheme == "world" or text in self.digests

    def expand(self, acl: Acl | None) -> Acl:
        entries = [it for it in acl or () if it.scheme != "auth"]
        for entry in acl or ():
            if entry.scheme == "auth":
                entries += [
                    entry._replace(scheme="digest", id=it) for it in self.digests
                ]
        return tuple(entries)


class Model:
    def __init__(self, has_allowances: bool) -> None:
        self.has_allowances = has_allowances
        self.applied: Counter[Allowance] = Counter()
        self.nodes: dict[str, Node] = {}
        self.clients: dict[int, Client] = {}
        self.packets: defaultdict[int, list[Packet]] = defaultdict(list)

    def take_packets(self, session: int) -> list[Packet]:
        return self.packets.pop(session, [])

    def apply(self, session: int, request: Request, reply: Result) -> None:
        """Queues the events and the reply that follow from ZooKeeper's reply."""
        substitute = substitution(request)
        if substitute and self._allows(substitute.allowance):
            error = substitute.error or self._find_watches(session, request)
            reply = Result(request.op, error, reply.xid, reply.zxid)
        elif not substitute and reply.error in (
            Error.OK,
            Error.NO_NODE,
            Error.NO_WATCHER,
        ):
            reply = self._execute(session, request, reply)
        self.packets[session].append(reply)

    def _allows(self, allowance: Allowance) -> bool:
        self.applied[allowance] += self.has_allowances
        return self.has_allowances

    def _execute(self, session: int, request: Request, reply: Result) -> Result:
        client = self.clients[session]
        path = request.path or ""
        if request.op in (Op.CHECK_WATCHES, Op.REMOVE_WATCHES):
            return replace(reply, error=self._find_watches(session, request))
        if request.op == Op.SYNC:
            return replace(reply, path=self._echo(path))
        if request.op == Op.EXISTS:
            is_hidden = path in self.nodes and not client.may_read(self.nodes[path].acl)
            if is_hidden and self._allows(Allowance.EXISTS_NEEDS_READ):
                return replace(reply, error=Error.NO_AUTH, stat=None)
            if request.watch:
                self._add_watch(client, path, Kind.EXIST if reply.error else Kind.DATA)
        elif reply.error:
            pass
        elif request.op == Op.GET_DATA and request.watch:
            self._add_watch(client, path, Kind.DATA)
        elif request.op in (Op.GET_CHILDREN, Op.GET_CHILDREN2) and request.watch:
            self._add_watch(client, path, Kind.CHILD)
        elif request.op == Op.ADD_WATCH:
            is_recursive = request.mode == WatchMode.RECURSIVE
            self._add_watch(
                client, path, Kind.RECURSIVE if is_recursive else Kind.PERSISTENT
            )
        elif request.op in SET_WATCHES:
            for kind, paths in zip(Kind, request.watches):
                for watched in paths:
                    self._restore_watch(session, watched, kind, request.since)
        elif request.op == Op.AUTH and request.scheme == "digest":
            client.digests.append(digest_id(request.data or b""))
        elif request.op == Op.CLOSE_SESSION:
            for owned in [key for key, it in self.nodes.items() if it.owner == session]:
                self._delete(owned, reply.zxid)
        elif request.op == Op.MULTI:
            for op, result in zip(request.ops, reply.results):
                if result.op != Op.ERROR:
                    self._write(session, op, result.path, reply.zxid)
        elif request.op == Op.CREATE_CONTAINER:
            # Outside a multi, the opcode counts and not the flags.
            container = replace(request, flags=Flags.CONTAINER)
            self._write(session, container, reply.path, reply.zxid)
        else:
            self._write(session, request, reply.path, reply.zxid)
        return reply

    def _write(
        self, session: int, request: Request, created_path: str, zxid: int
    ) -> None:
        path = request.path or ""
        if request.op in CREATES:
            is_ephemeral = request.flags in (
                Flags.EPHEMERAL,
                Flags.EPHEMERAL_SEQUENTIAL,
            )
            acl = self.clients[session].expand(request.acl)
            self.nodes[created_path] = Node(
                acl, session if is_ephemeral else None, zxid, zxid
            )
            self._fire(Event(Change.CREATED, created_path), [Table.DATA])
            self._change_children(parent_of(created_path), zxid)
        elif request.op == Op.DELETE:
            self._delete(path, zxid)
        elif request.op == Op.SET_DATA:
            self.nodes[path].mzxid = zxid
            self.nodes[path].version += 1
            self._fire(Event(Change.DATA_CHANGED, path), [Table.DATA])
        elif request.op == Op.SET_ACL:
            self.nodes[path].acl = self.clients[session].expand(request.acl)

    def _delete(self, path: str, zxid: int) -> None:
        self._fire(Event(Change.DELETED, path), list(Table))
        del self.nodes[path]
        self._change_children(parent_of(path), zxid)

    def _change_children(self, path: str, zxid: int) -> None:
        if path in self.nodes:
            self.nodes[path].pzxid = zxid
            self._fire(Event(Change.CHILDREN_CHANGED, path), [Table.CHILD])

    def _fire(self, event: Event, tables: list[Table]) -> None:
        for session, client in self.clients.items():
            matches = False
            for table in tables:
                kinds = client.watches[table, event.path]
                matches |= bool(kinds - {Kind.RECURSIVE})
                kinds -= ONE_SHOT_KINDS
                ancestor = event.path
                while ancestor and event.change != Change.CHILDREN_CHANGED:
                    matches |= Kind.RECURSIVE in client.watches[table, ancestor]
                    ancestor = parent_of(ancestor)
            if matches and client.may_read(self.nodes[event.path].acl):
                self.packets[session].append(event)

    def _echo(self, path: str) -> str:
        echoed = as_java_echoes(path)
        return path if echoed != path and self._allows(Allowance.EXACT_ECHO) else echoed

    def _ignores(self, path: str) -> bool:
        return not is_key(path) and self._allows(Allowance.INVALID_WATCH_PATH)

    def _add_watch(self, client: Client, path: str, kind: Kind) -> None:
        if self._ignores(path):
            return
        for table in TABLES[kind]:
            kinds = client.watches[table, path]
            if kinds - {kind} and not self._allows(Allowance.WATCHES_COEXIST):
                kinds.clear()
            kinds.add(kind)

    def _restore_watch(self, session: int, path: str, kind: Kind, since: int) -> None:
        if self._ignores(path):
            return
        client = self.clients[session]
        node = self.nodes.get(path)
        change = missed_change(node, kind, since)
        is_hidden = change and node and not client.may_read(node.acl)
        if change and not (
            is_hidden and self._allows(Allowance.MISSED_EVENTS_NEED_READ)
        ):
            self.packets[session].append(Event(change, self._echo(path)))
        else:
            self._add_watch(client, path, kind)

    def _find_watches(self, session: int, request: Request) -> Error:
        """Executes checkWatches or removeWatches."""
        is_found = False
        for table in TABLES_OF_TYPE.get(request.mode, Table):
            key = (table, request.path or "")
            kinds = self.clients[session].watches[key]
            selected = kinds & KINDS_OF_TYPE[request.mode]
            if selected != kinds and not self._allows(Allowance.WATCHES_COEXIST):
                selected = set(kinds)
            if request.op == Op.REMOVE_WATCHES:
                kinds -= selected
            elif not kinds and any(it.watches[key] for it in self.clients.values()):
                is_found |= not self._allows(Allowance.OWN_WATCHES_ONLY)
            is_found |= bool(selected)
        return Error.OK if is_found else Error.NO_WATCHER
