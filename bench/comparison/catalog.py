"""The systems and loads of the comparison."""

from dataclasses import dataclass, replace

NATIVE = "zabkeeper"
ZOOKEEPER_PORT = "zabkeeper-zk"
HTTP = "zabkeeper-http"
ZOOKEEPER = "zookeeper"
ZOOKEEPER_3_9 = "zookeeper-3.9"
ETCD = "etcd"

ZABKEEPER_PORTS = (ZOOKEEPER_PORT, NATIVE, HTTP)
ZOOKEEPERS = (ZOOKEEPER, ZOOKEEPER_3_9)

# Maps each system to its heading in the tables.
SYSTEMS = {
    ZOOKEEPER_PORT: "ZooKeeper port",
    NATIVE: "native port",
    HTTP: "HTTP",
    ZOOKEEPER: "ZooKeeper",
    ZOOKEEPER_3_9: "ZooKeeper 3.9",
    ETCD: "etcd",
}
PROTOCOLS = {
    ZOOKEEPER_PORT: "zookeeper",
    NATIVE: "native",
    HTTP: "http",
    ZOOKEEPER: "zookeeper",
    ZOOKEEPER_3_9: "zookeeper",
    ETCD: "etcd",
}


@dataclass(frozen=True)
class Load:
    # The generator's option --kind.
    kind: str
    connections: int
    description: str
    outstanding: int = 1
    # All connections go to one follower.
    uses_one_node: bool = False
    # None stands for the option --value-size.
    value_bytes: int | None = None
    has_json_values: bool = False
    needs_zookeeper: bool = False

    def is_available(self, system: str) -> bool:
        if self.needs_zookeeper:
            return PROTOCOLS[system] == "zookeeper"
        if system == HTTP:
            return self.kind in ("write", "read") and self.connections == 64
        if system == ETCD:
            return self.kind in ("write", "read", "local-read", "mixed")
        return self.kind != "read" or system == NATIVE


def one_session(kind: str, requests: str, outstanding: int = 1_000) -> Load:
    description = f"one session pipelines {requests}" if outstanding > 1 else requests
    return Load(
        kind, 1, description, outstanding, uses_one_node=True, needs_zookeeper=True
    )


def large_values(kind: str, request: str, kilobytes: int) -> Load:
    description = f"{request} of {kilobytes} kB, 6 connections"
    return Load(
        kind, 6, description, value_bytes=1_000 * kilobytes, needs_zookeeper=True
    )


def large_json(kilobytes: int) -> Load:
    return replace(
        large_values("large-write", "setData", kilobytes),
        description=f"setData of {kilobytes} kB of JSON, 6 connections",
        has_json_values=True,
    )


IDLE_LOAD = "idle-10000"
PIPELINED_LOAD = "write-16x64"

# In the order of execution. Idle sessions come first, because a node would store them in
# memory that other loads have freed. Reads come before writes, which leave work behind.
LOADS = {
    IDLE_LOAD: Load("idle", 10_000, "10,000 idle sessions"),
    "local-read-64": Load("local-read", 64, "getData"),
    "one-node-64": Load("local-read", 64, "getData from one node", uses_one_node=True),
    "read-64": Load("read", 64, "linearizable read"),
    "children-64": Load("children", 64, "getChildren, 100 children"),
    "write-1": Load("write", 1, "setData, 1 connection"),
    "write-16": Load("write", 16, "setData, 16 connections"),
    "write-64": Load("write", 64, "setData"),
    "write-256": Load("write", 256, "setData, 256 connections"),
    PIPELINED_LOAD: Load("write", 16, "setData, 16 connections × 64 requests", 64),
    "multi-64": Load("multi", 64, "multi of 10 setData"),
    "mixed-64": Load("mixed", 64, "90 % get, 10 % set"),
    "crud-64": Load("crud", 64, "10 % create, 40 % set, 40 % get, 10 % delete"),
    "create-64": Load("create", 64, "create"),
    "watch-1000": Load("watch", 1_000, "one change to 1,000 watchers"),
    "registry-1000": Load(
        "registry",
        1_000,
        "registry: one change, 1,000 clients list it",
        needs_zookeeper=True,
    ),
    "lock-50": Load("lock", 50, "lock: 50 clients take turns", needs_zookeeper=True),
    "sessions-64": Load("sessions", 64, "open and close a session"),
    "sync-1": one_session("read", "sync and getData, 1 connection", 1),
    "pipeline-sync": one_session("read", "sync and getData", 500),
    "pipeline-write": one_session("write", "setData"),
    "pipeline-list": one_session("write-list", "setData and getChildren"),
    "pipeline-multi-read": one_session("write-multi-read", "setData and multiRead"),
    "read-100kB": large_values("large-read", "getData", 100),
    "write-10kB": large_values("large-write", "setData", 10),
    "write-100kB": large_values("large-write", "setData", 100),
    "write-900kB": large_values("large-write", "setData", 900),
    "write-100kB-json": large_json(100),
    "write-900kB-json": large_json(900),
}

FIXED_RATE_LOAD = Load("fixed-rate", 64, "2,000 setData and 5,000 getData a second", 64)

LOOPBACK_LIMIT = "the same, spread over three servers"
# Maps the description of each limit of the machine to the generator's arguments.
LIMITS = {
    "256 bytes written and synced (fdatasync), one after the other": ["disk"],
    "the same in three files at once, until one and another are synced": [
        "disk",
        "--files=3",
    ],
    "300 bytes over loopback and back, 64 connections": ["echo"],
    LOOPBACK_LIMIT: ["echo", "--servers=3"],
}
