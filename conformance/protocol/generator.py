"""Random requests on a small tree, so that they often collide."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from random import Random

from allowances import INTERNAL_OPCODES, MAX_PATH_BYTES, overtakes, substitution
from model import Kind, Model, parent_of
from wire import (
    ALL,
    CREATES,
    OPEN_ACL,
    SUPER_CREDENTIALS,
    Acl,
    AclEntry,
    Flags,
    Op,
    Request,
    digest_id,
)

NAMES = ["a", "b", "c", "a-b", "é €"]
INVALID_SUFFIXES = [
    "/",
    "//a",
    "/.",
    "/..",
    "/../a",
    "/a\0",
    "/\x01",
    "/\x7f",
    "/\x85/a",
]
INVALID_SUFFIXES += ["/\ue000", "/\ufff0", "/\U0001f600", "/\udcff"]
RELATIVE_PATHS = ["name", "name/child", "//b"]
BUILT_IN_PATHS = ["/zookeeper", "/zookeeper/quota", "/zookeeper/config"]
CREDENTIALS = [b"ann:secret", b"bob:other:colon", b"no-colon"]
VALID_IDS = [("world", "anyone")] * 3 + [("auth", ""), ("auth", "ignored")]
VALID_IDS += [("digest", digest_id(it)) for it in CREDENTIALS]
VALID_IDS += [("ip", "127.0.0.1"), ("ip", "127.9.0.0/8"), ("ip", "10.0.0.0/8")]
INVALID_IDS = [
    ("world", "other"),
    ("unknown", "a"),
    ("", ""),
    ("super", ""),
    ("x509", "CN=a"),
]
INVALID_IDS += [("digest", "ann"), ("digest", "a:b:c"), ("digest", ""), ("sasl", "ann")]
INVALID_IDS += [
    ("ip", "host"),
    ("ip", "1.2.3"),
    ("ip", "1.2.3.256"),
    ("ip", "1.2.3.4/33"),
]
HOUR_MILLIS = 3_600_000
MAX_TTL_MILLIS = 2**40 - 1


class Generator:
    def __init__(self, seed: int, base: str, model: Model) -> None:
        self.random = Random(seed)
        self.base = base
        self.model = model
        self.restricted_acl_share = self.random.choice([0.05, 0.2, 0.5])
        # Later requests of a pipeline often return to the paths of earlier ones.
        self.recent_paths = [base]

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def pipeline(self) -> list[Request]:
        choices: list[tuple[Callable[[], Request], int]] = [
            (self._write, 30),
            (self._set_acl, 4),
            (self._multi, 10),
            (self._read, 30),
            (self._multi_read, 3),
            (self._manage_watches, 12),
            (self._restore_random_watches, 2),
            (self.auth, 2),
            (self._other, 4),
            (self._outside_base, 3),
        ]
        makers, weights = zip(*choices)
        count = self.random.choice([1, 3, 8, 20])
        return [
            self._damage(make())
            for make in self.random.choices(makers, weights, k=count)
        ]

    def last_request(self) -> Request:
        """A request after which the server closes the connection, but keeps the session."""
        return self.random.choice(
            [
                Request(Op.AUTH, scheme=self.random.choice(["unknown", "world", ""])),
                Request(self.random.choice([10, 23, 108, -2, *INTERNAL_OPCODES])),
                Request(Op.CHECK, self.base),
            ]
        )

    def auth(self) -> Request:
        if self.chance(0.1):
            return Request(Op.AUTH, scheme="ip")
        return Request(
            Op.AUTH, data=self.random.choice([*CREDENTIALS * 2, SUPER_CREDENTIALS])
        )

    def set_watches(self, watches: list[tuple[Kind, str]]) -> Request:
        lists = [
            tuple(path for kind, path in watches if kind == wanted) for wanted in Kind
        ]
        if any(lists[3:]) or self.chance(0.3):
            return Request(Op.SET_WATCHES2, watches=tuple(lists))
        return Request(Op.SET_WATCHES, watches=tuple(lists[:3]))

    def _damage(self, request: Request) -> Request:
        if overtakes(request) or substitution(request):
            return request
        if self.chance(0.03) and (length := len(request.record())):
            return replace(request, missing_bytes=self.random.randint(1, length))
        return replace(request, extra_bytes=3) if self.chance(0.02) else request

    def _known_path(self) -> str:
        if self.chance(0.4):
            return self.random.choice(self.recent_paths[-4:])
        return self.random.choice(list(self.model.nodes))

    def _path(self, child_share: float = 0.15) -> str:
        path = self._known_path()
        if self.chance(0.06):
            return path + self.random.choice(INVALID_SUFFIXES)
        if self.chance(0.01):
            return self.random.choice(RELATIVE_PATHS)
        if self.chance(child_share):
            path = path if path.count("/") < 4 else parent_of(path)
            path += "/" + self.random.choice(NAMES)
        self.recent_paths.append(path)
        return path

    def _data(self) -> bytes | None:
        return self.random.choice(
            [None, b"", self.random.randbytes(self.random.choice([1, 40]))]
        )

    def _version(self, path: str) -> int:
        current = self.model.nodes[path].version if path in self.model.nodes else 0
        return self.random.choice([-1] * 6 + [current] * 3 + [current + 1, -2])

    def _acl(self, restricted_share: float) -> Acl | None:
        if self.chance(0.02):
            return self.random.choice([None, ()])
        if not self.chance(restricted_share):
            return OPEN_ACL
        entries = []
        for _ in range(self.random.randint(1, 3)):
            ids = INVALID_IDS if self.chance(0.06) else VALID_IDS
            permissions = self.random.choice([ALL, ALL - 1, self.random.randrange(64)])
            entries.append(AclEntry(permissions, *self.random.choice(ids)))
        return tuple(entries + entries[:1] if self.chance(0.1) else entries)

    def _create(self) -> Request:
        op = self.random.choice([Op.CREATE, Op.CREATE2, *CREATES])
        flags = self.random.choice([0, 0, 0, 1, 2, 3])
        if op == Op.CREATE_CONTAINER:
            flags = Flags.CONTAINER
        if op == Op.CREATE_TTL:
            flags = self.random.choice([Flags.TTL, Flags.TTL_SEQUENTIAL])
        if self.chance(0.06):
            flags = self.random.randint(-1, 7)
        ttl = self.random.choice(
            [HOUR_MILLIS] * 12 + [MAX_TTL_MILLIS, MAX_TTL_MILLIS + 1, 0, -1]
        )
        path = self._path(child_share=0.9)
        # A sequential sibling of the base would be outside the test's subtree.
        path += "/" if path == self.base else ""
        acl = self._acl(self.restricted_acl_share)
        return Request(op, path, self._data(), acl, flags, ttl)

    def _write(self) -> Request:
        if self.chance(0.5):
            return self._create()
        path = self._path(child_share=0.05)
        is_delete = path != self.base and self.chance(0.5)
        op = Op.DELETE if is_delete else Op.SET_DATA
        return Request(op, path, self._data(), version=self._version(path))

    def _set_acl(self) -> Request:
        path = self._path()
        acl = OPEN_ACL if path == self.base else self._acl(0.7)
        return Request(
            Op.SET_ACL, path, acl=acl, version=self.random.choice([-1, -1, 0, 1])
        )

    def _multi(self) -> Request:
        ops = []
        for _ in range(self.random.choice([0, 1, 2, 2, 3, 3, 5])):
            if self.chance(0.15):
                path = self._path()
                ops.append(Request(Op.CHECK, path, version=self._version(path)))
            else:
                ops.append(self._read() if self.chance(0.02) else self._write())
        return Request(Op.MULTI, ops=tuple(ops))

    def _read(self) -> Request:
        ops = [Op.EXISTS, Op.GET_DATA] * 2 + [
            Op.GET_CHILDREN,
            Op.GET_CHILDREN2,
            Op.GET_ACL,
        ]
        op = self.random.choice([*ops, Op.GET_ALL_CHILDREN_NUMBER])
        return Request(op, self._path(), watch=self.chance(0.6))

    def _multi_read(self) -> Request:
        choices = [Op.GET_DATA, Op.GET_CHILDREN] * 15 + [Op.EXISTS, Op.CHECK]
        ops = self.random.choices(choices, k=self.random.randint(0, 4))
        reads = (Request(op, self._path(), watch=self.chance(0.5)) for op in ops)
        return Request(Op.MULTI_READ, ops=tuple(reads))

    def _manage_watches(self) -> Request:
        if self.chance(0.45):
            return Request(
                Op.ADD_WATCH, self._path(), mode=self.random.choice([0, 1] * 9 + [2])
            )
        op = self.random.choice([Op.CHECK_WATCHES, Op.REMOVE_WATCHES])
        return Request(
            op, self._path(), mode=self.random.choice([1, 2, 3] * 4 + [4, 5, 0, 6])
        )

    def _restore_random_watches(self) -> Request:
        kinds = self.random.choices(list(Kind), k=self.random.randint(0, 4))
        return self.set_watches([(kind, self._path()) for kind in kinds])

    def _other(self) -> Request:
        prefix = self.random.choice(
            [None, "", " ", "/", "a", self.base[:-1], self._known_path()]
        )
        return self.random.choice(
            [
                Request(Op.PING),
                Request(Op.WHO_AM_I),
                Request(Op.SASL),
                Request(Op.RECONFIG),
                Request(
                    Op.SYNC,
                    self._path(),
                ),
                Request(Op.GET_EPHEMERALS, prefix),
                Request(Op.GET_EPHEMERALS, self._known_path()),
            ]
        )

    def _outside_base(self) -> Request:
        """A request whose result does not depend on what else the servers store."""
        built_in = self.random.choice(BUILT_IN_PATHS)
        reads = [
            Op.EXISTS,
            Op.GET_DATA,
            Op.GET_CHILDREN2,
            Op.GET_ACL,
            Op.GET_ALL_CHILDREN_NUMBER,
        ]
        writes = [Op.CREATE, Op.DELETE, Op.SET_DATA, Op.SET_ACL]
        return self.random.choice(
            [
                Request(self.random.choice(reads), built_in),
                Request(self.random.choice(writes), built_in),
                Request(self.random.choice(writes), ""),
                Request(self.random.choice(reads + writes), None),
                Request(
                    self.random.choice([Op.ADD_WATCH, Op.REMOVE_WATCHES]), None, mode=1
                ),
                Request(self.random.choice([Op.CREATE, Op.DELETE]), "/"),
                Request(Op.CREATE, built_in + "/new"),
                Request(Op.CREATE, self.base + "/" + "x" * MAX_PATH_BYTES),
            ]
        )
